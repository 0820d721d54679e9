//! Previews an operation: the exact set of dead letters, and a token that is valid for that set only.

use std::collections::HashSet;

use protocol::dead::{Filter, Preview};
use protocol::operation::{Action, TOKEN_SECONDS};
use sha2::{Digest, Sha256};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::delivery::dead_letter::plan::{Known, Plan};

/// The maximum number of dead letters that one operation picks.
const PICKED_MAX: i64 = 10_000;

/// Finds the dead letters that match `filter`, adds those that must go with them, and stores the set under a token.
pub(crate) async fn preview(
    pool: &PgPool,
    action: Action,
    filter: &Filter,
    subscribers: &HashSet<&str>,
) -> sqlx::Result<Preview> {
    let mut rows = known(pool, filter).await?;
    let picked = rows.iter().filter(|row| row.picked).count();
    let more = picked > usize::try_from(PICKED_MAX).unwrap_or(usize::MAX);
    if more && let Some(last) = rows.iter().rposition(|row| row.picked) {
        rows.truncate(last);
    }
    let missing = filter.ids.as_ref().map_or(0, |ids| ids.len().saturating_sub(picked));
    let plan = Plan::of(action, &rows, subscribers);
    let token = match plan.members.as_slice() {
        [] => None,
        members => Some(insert_preview(pool, action, members, &digest(&rows, members)).await?),
    };
    Ok(plan.preview(action, token, missing, more))
}

/// Returns the dead letters that match `filter` and all undiscarded ones of their keys, in stream order.
pub(crate) async fn known(pool: &PgPool, filter: &Filter) -> sqlx::Result<Vec<Known>> {
    sqlx::query_as!(
        Known,
        r#"
        with picked as (
            select id, subscriber, partition_key, reason
            from mesh.dead_letter
            where ($1::bigint[] is null or id = any ($1)) and ($2::text is null or subscriber = $2)
              and ($3::text is null or reason = $3) and state = any ($4) and ($5::text is null or event_type = $5)
              and ($6::text is null or partition_key = $6) and ($7::uuid is null or correlation_id = $7)
              and ($8::uuid is null or event_id = $8)
            order by stream_sequence, id
            limit $9
        ), keys as (
            select subscriber, partition_key from picked
            union
            select subscriber, partition_key from mesh.dead_letter
            where reason = 'diverged' and state = 'dead'
              and partition_key in (select partition_key from picked where reason = 'diverged')
            union
            select other.name, p.partition_key
            from picked p join mesh.subscriber own on own.name = p.subscriber, mesh.subscriber other
            where own.keeps_key_order and other.keeps_key_order
        )
        select d.id, d.subscriber, d.partition_key as key, d.state, d.reason, d.attempts,
               p.id is not null as "picked!",
               i.event_id is not null and i.no_effect is distinct from 'dead_letter' as "settled!",
               d.subscriber in (select name from mesh.subscriber where keeps_key_order) as "keeps_key_order!",
               exists (select from mesh.first_waiting(d.subscriber, d.partition_key) where is_overtaken) as "is_overtaken!"
        from keys k
        join mesh.dead_letter d on d.subscriber = k.subscriber and d.partition_key = k.partition_key
        left join picked p on p.id = d.id
        left join mesh.inbox i on i.event_id = d.event_id and i.subscriber = d.subscriber
        where p.id is not null or d.state <> 'discarded'
        order by d.stream_sequence, d.id
        "#,
        filter.ids.as_deref(),
        filter.subscriber.as_deref(),
        filter.reason.as_deref(),
        &filter.states(),
        filter.event_type.as_deref(),
        filter.key.as_deref(),
        filter.flow,
        filter.event_id,
        PICKED_MAX + 1,
    )
    .fetch_all(pool)
    .await
}

/// Hashes the members' state, so that a change since the preview can be detected.
fn digest(rows: &[Known], members: &[i64]) -> Vec<u8> {
    let members: HashSet<i64> = members.iter().copied().collect();
    let mut lines: Vec<String> = rows
        .iter()
        .filter(|row| members.contains(&row.id))
        .map(|row| line(row.id, &row.state, &row.reason, row.attempts))
        .collect();
    lines.sort_unstable();
    Sha256::digest(lines.concat()).to_vec()
}

fn line(id: i64, state: &str, reason: &str, attempts: i32) -> String {
    format!("{id} {state} {reason} {attempts}\n")
}

/// The same digest, of the members as they are now; locks them until the end of the transaction when `lock` is set.
pub(crate) async fn digest_now(connection: &mut PgConnection, members: &[i64], lock: bool) -> sqlx::Result<Vec<u8>> {
    if lock {
        // Lock in a fixed order, so that concurrent discards of the same dead letters cannot deadlock.
        sqlx::query!("select id from mesh.dead_letter where id = any ($1) order by id for update", members)
            .fetch_all(&mut *connection)
            .await?;
    }
    let rows = sqlx::query!("select id, state, reason, attempts from mesh.dead_letter where id = any ($1)", members)
        .fetch_all(connection)
        .await?;
    let mut lines: Vec<String> = rows.iter().map(|row| line(row.id, &row.state, &row.reason, row.attempts)).collect();
    lines.sort_unstable();
    Ok(Sha256::digest(lines.concat()).to_vec())
}

/// Remembers a set; the members are in the order of the work. Forgets the sets of tokens that have expired.
pub(crate) async fn insert_preview(
    pool: &PgPool,
    action: Action,
    members: &[i64],
    digest: &[u8],
) -> sqlx::Result<Uuid> {
    sqlx::query_scalar!(
        r#"
        with forgotten as (
            delete from mesh.operation_preview where expires_at < clock_timestamp() - interval '1 hour'
        )
        insert into mesh.operation_preview (token, action, members, digest, expires_at)
        values (gen_random_uuid(), $1, $2, $3, clock_timestamp() + make_interval(secs => $4))
        returning token
        "#,
        action.as_str(),
        members,
        digest,
        f64::from(TOKEN_SECONDS),
    )
    .fetch_one(pool)
    .await
}
