//! Pauses and rate limits in `mesh.subscriber`, by the clock of the database.

use std::time::Duration;

use envelope::Timestamp;
use protocol::subscriber::{Pause, Resume};
use sqlx::PgPool;

use super::{SqlInbox, dead_letter};
use crate::delivery::dead_letter::DeadLetter;
use crate::delivery::pacing::RESERVE_AHEAD;
use crate::delivery::{Setback, Unit, Verdict};
use crate::handler::rate::Rate;
use crate::handler::tx::BEGIN;
use crate::store::operation::PauseChange;

pub(super) async fn pause(inbox: &SqlInbox, subscriber: &str) -> sqlx::Result<Option<Pause>> {
    let select = sqlx::query!(
        r#"
        select paused_by as "who!", pause_reason as "reason!", paused_at as "since!", false as "for_rebuild!"
        from mesh.subscriber where name = $1 and paused_at is not null
        union all
        select requested_by, reason, requested_at, true from mesh.rebuild where subscriber = $1 and state in ('resetting', 'feeding')
        order by "for_rebuild!" limit 1
        "#,
        subscriber,
    );
    let row = inbox.database.sessions.run(async |db| select.fetch_optional(db).await).await?;
    Ok(row.map(|row| Pause {
        who: row.who,
        reason: row.reason,
        since: Timestamp::from_offset(row.since),
        for_rebuild: row.for_rebuild,
    }))
}

/// The condition computes [`protocol::subscriber::revision`].
pub(super) async fn set_pause(
    pool: &PgPool,
    subscriber: &str,
    change: &PauseChange,
    revision: Option<i64>,
) -> sqlx::Result<bool> {
    let (pause, resume) = match change {
        PauseChange::Pause(pause) => (Some(pause), None),
        PauseChange::Resume(resume) => (None, Some(resume)),
    };
    let upsert = sqlx::query!(
        r#"
        insert into mesh.subscriber as s (name, paused_by, pause_reason, paused_at, resumed_by, resume_reason, resumed_at)
        values ($1, $2, $3, $4, $5, $6, $7)
        on conflict (name) do update
        set paused_by = $2, pause_reason = $3, paused_at = $4, resumed_by = $5, resume_reason = $6, resumed_at = $7
        where $8::bigint is null or $8 = coalesce(floor(extract(epoch from coalesce(s.paused_at, s.resumed_at)) * 1000), 0)
        "#,
        subscriber,
        pause.map(|pause| pause.who.as_str()),
        pause.map(|pause| pause.reason.as_str()),
        pause.map(|pause| pause.since.as_offset()),
        resume.map(|resume| resume.who.as_str()),
        resume.map(|resume| resume.reason.as_str()),
        resume.map(|resume| resume.at.as_offset()),
        revision,
    );
    Ok(upsert.execute(pool).await?.rows_affected() == 1)
}

pub(super) async fn last_resume(pool: &PgPool, subscriber: &str) -> sqlx::Result<Option<Resume>> {
    let select = sqlx::query!(
        r#"
        select resumed_by as "who!", resume_reason as "reason!", resumed_at as "at!"
        from mesh.subscriber where name = $1 and resumed_at is not null and paused_at is null
        "#,
        subscriber,
    );
    let row = select.fetch_optional(pool).await?;
    Ok(row.map(|row| Resume { who: row.who, reason: row.reason, at: Timestamp::from_offset(row.at) }))
}

/// The generic cell rate algorithm, with the interval `$2` and the slack `$3`. No reservation reaches as far as `$5`, so a later
/// start was written under a lower limit or before the clock was set back.
pub(super) async fn reserve_start(
    pool: &PgPool,
    subscriber: &str,
    rate: Rate,
    within: Duration,
) -> sqlx::Result<Option<Duration>> {
    let reserve = sqlx::query_scalar!(
        r#"
        insert into mesh.subscriber as s (name, next_start_at) values ($1, clock_timestamp() + make_interval(secs => $2))
        on conflict (name) do update
        set next_start_at = make_interval(secs => $2)
                          + case when s.next_start_at > clock_timestamp() + make_interval(secs => $5) then clock_timestamp()
                                 else greatest(s.next_start_at, clock_timestamp() - make_interval(secs => $3)) end
        where s.next_start_at not between clock_timestamp() + make_interval(secs => $4) and clock_timestamp() + make_interval(secs => $5)
        returning extract(epoch from next_start_at - clock_timestamp())::float8 - $2 as "wait!"
        "#,
        subscriber,
        rate.interval().as_secs_f64(),
        rate.slack().as_secs_f64(),
        within.as_secs_f64(),
        (rate.interval() + 2 * RESERVE_AHEAD).as_secs_f64(),
    );
    Ok(reserve.fetch_optional(pool).await?.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default()))
}

pub(super) async fn parked(pool: &PgPool, subscriber: &str) -> sqlx::Result<u64> {
    let select = sqlx::query_scalar!(
        r#"
        select (select count(*) from mesh.dead_letter where subscriber = $1 and state = 'parked' and reason in ('behind', 'retrying'))
             + (select count(*) from mesh.dead_letter where subscriber = $1 and state = 'parked' and reason not in ('behind', 'retrying'))
               as "parked!"
        "#,
        subscriber,
    );
    select.fetch_one(pool).await.map(i64::unsigned_abs)
}

/// Parks deliveries with one commit. Duplicates, and events that may be recorded under another id, are left to run alone.
pub(super) async fn park_all(inbox: &SqlInbox, units: &[(Unit, Setback)]) -> sqlx::Result<Vec<Option<Verdict>>> {
    let mut sorted: Vec<_> = units.iter().enumerate().collect();
    sorted.retain(|(_, (unit, _))| unit.incoming.unscoped_id().is_none());
    // Claim in the order of every other batch, so that two of them cannot deadlock.
    sorted.sort_by_key(|(_, (unit, _))| (unit.incoming.id(), unit.subscriber.name()));
    let mut verdicts = vec![None; units.len()];
    let mut tx = inbox.pool.begin_with(BEGIN).await?;
    inbox.require_verified()?;
    for (index, (Unit { subscriber, incoming, .. }, outcome)) in sorted {
        let event_type = incoming.event_type_text();
        let letter = outcome.letter(subscriber.name(), incoming, &event_type, 0, inbox.context.build);
        let letter = DeadLetter { tenant: subscriber.tenant(incoming), ..letter };
        verdicts[index] = dead_letter::insert(&mut *tx, &letter).await?.then(|| outcome.verdict());
    }
    tx.commit().await?;
    Ok(verdicts)
}
