//! Lists, pauses and resumes subscribers.

use std::sync::Arc;

use envelope::Timestamp;
use protocol::explain::Delivered;
use protocol::subscriber::{Omission, PAUSED, Pause, PauseRequest, Resume, Subscriber, Subscribers};
use sqlx::PgPool;

use super::request::Refused;
use crate::delivery::dead_letter::refusal::AUTO_RETRIED;
use crate::delivery::pacing::PAUSE_CACHED_FOR;
use crate::delivery::{ErasedSubscriber, Inbox, Registry};
use crate::store::operation::{PauseChange, require_record, require_room, sanitize_reason};
use crate::store::{DeadLetterStore, Records};

pub(super) fn named<'a, C>(registry: &'a Registry<C>, name: &str) -> Result<&'a Arc<dyn ErasedSubscriber<C>>, Refused> {
    registry.named(name).ok_or_else(|| {
        let names: Vec<_> = registry.iter().map(|subscriber| subscriber.name()).collect();
        Refused::NotFound(format!(
            "there is no subscriber {:?}; the service has [{}]",
            sanitize_reason(name),
            names.join(", ")
        ))
    })
}

pub(super) async fn list(store: &impl DeadLetterStore, pool: Option<&PgPool>) -> Result<Subscribers, Refused> {
    let mut subscribers = Vec::new();
    for subscriber in store.registry().iter() {
        subscribers.push(show(store, subscriber.name()).await?);
    }
    let omissions = match pool {
        Some(pool) => omissions(pool).await?,
        None => Vec::new(),
    };
    Ok(Subscribers { subscribers, omissions })
}

/// A later rebuild ends a read model's omission, because the operator has then accepted what is missing.
async fn omissions(pool: &PgPool) -> sqlx::Result<Vec<Omission>> {
    let select = sqlx::query!(
        r#"
        select subscriber as "name!", omission as "detail!", requested_at as "recorded_at!"
        from mesh.rebuild where run = 0 and omission is not null
        union all
        select name, omission, omitted_at from mesh.cron where omission is not null
        order by 1
        "#
    );
    let rows = select.fetch_all(pool).await?.into_iter();
    Ok(rows.map(|row| Omission { name: row.name, detail: row.detail, recorded_at: row.recorded_at.into() }).collect())
}

async fn show(store: &impl DeadLetterStore, name: &str) -> Result<Subscriber, Refused> {
    let options = named(store.registry(), name)?.options();
    let for_each = options.fairness.and_then(|it| Some(format!("{} for each {}", it.rate?, it.name())));
    let limits = Vec::from_iter(options.rate_limit.map(|rate| rate.to_string()).into_iter().chain(for_each));
    let rate_limit = (!limits.is_empty()).then(|| limits.join(", "));
    let pause = store.records().pause(name).await.map_err(|error| Refused::failed(&error))?;
    let resume = store.records().last_resume(name).await?;
    let parked = store.records().parked(name).await?;
    let runs_alone = store.why_runs_alone(name);
    Ok(Subscriber { name: name.to_owned(), pause, resume, rate_limit, parked, runs_alone })
}

/// Returns when no replica admits another delivery.
pub(super) async fn pause(
    store: &impl DeadLetterStore,
    request: PauseRequest,
    since: Timestamp,
) -> Result<Subscriber, Refused> {
    let subscriber = named(store.registry(), &request.subscriber)?.name();
    require_record(&request.who, &request.reason)?;
    let pause = Pause {
        who: sanitize_reason(&request.who),
        reason: sanitize_reason(&request.reason),
        since,
        for_rebuild: false,
    };
    change(store, subscriber, &PauseChange::Pause(pause.clone()), request.revision).await?;
    tracing::info!(subscriber, who = pause.who, reason = pause.reason, "a subscriber was paused");
    tokio::time::sleep(PAUSE_CACHED_FOR).await;
    show(store, subscriber).await
}

pub(super) async fn resume(
    store: &impl DeadLetterStore,
    request: PauseRequest,
    at: Timestamp,
) -> Result<Subscriber, Refused> {
    let subscriber = named(store.registry(), &request.subscriber)?.name();
    require_room(&request.who, &request.reason)?;
    let resume = Resume { who: sanitize_reason(&request.who), reason: sanitize_reason(&request.reason), at };
    change(store, subscriber, &PauseChange::Resume(resume.clone()), request.revision).await?;
    tracing::info!(subscriber, who = resume.who, "a subscriber was resumed");
    show(store, subscriber).await
}

async fn change(
    store: &impl DeadLetterStore,
    subscriber: &str,
    change: &PauseChange,
    revision: Option<i64>,
) -> Result<(), Refused> {
    if store.records().set_pause(subscriber, change, revision).await? {
        return Ok(());
    }
    Err(Refused::Conflict(format!("{subscriber} has been paused or resumed meanwhile")))
}

/// Gives the current pause as the reason of each delivery that would otherwise be retried automatically.
pub(super) async fn explain_pauses(store: &impl DeadLetterStore, deliveries: &mut [Delivered]) -> Result<(), Refused> {
    for subscriber in store.registry().iter() {
        let name = subscriber.name();
        let waits = |it: &Delivered| {
            it.subscriber == name
                && it.state == "parked"
                && AUTO_RETRIED.contains(&it.reason.as_deref().unwrap_or_default())
        };
        if deliveries.iter().any(waits)
            && let Some(pause) = store.records().pause(name).await.map_err(|error| Refused::failed(&error))?
        {
            for delivery in deliveries.iter_mut().filter(|it| waits(it)) {
                delivery.reason = Some(PAUSED.to_owned());
                delivery.error = Some(pause.to_string());
                delivery.behind = None;
            }
        }
    }
    Ok(())
}
