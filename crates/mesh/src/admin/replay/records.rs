//! Reads a flow's deliveries and published events from the inbox and the outbox.

use std::collections::{BTreeSet, HashMap};

use capture::protocol::Published;
use capture::{Delivery, Ending, FailedDelivery, StoredEvent};
use protocol::explain::Delivered;
use sqlx::PgPool;
use uuid::Uuid;

use crate::base::redaction::without_secrets;
use crate::delivery::QUEUED;
use crate::store::Records;

/// Errors are truncated to this length, because one reply holds the errors of many flows.
const ERROR_CHARS_MAX: usize = 1_000;
/// Masks the bits of an id after its millisecond timestamp, which all events from one root share.
const NON_TIMESTAMP_BITS: u128 = u128::MAX >> 48;

pub(super) fn shortened(error: &str) -> String {
    // An earlier release has stored errors as they came.
    without_secrets(error).chars().take(ERROR_CHARS_MAX).collect()
}

/// Returns the outcome and settlement time of each delivery in `wanted`, in the same order.
pub(super) async fn deliveries(
    inbox: &impl Records,
    service: &str,
    wanted: Vec<(Uuid, &'static str)>,
) -> anyhow::Result<Vec<(Delivery, Option<i64>)>> {
    let events: Vec<Uuid> = wanted.iter().map(|(event, _)| *event).collect::<BTreeSet<_>>().into_iter().collect();
    let known = inbox.explain(&events, &wanted.iter().map(|(_, subscriber)| *subscriber).collect()).await?;
    let known: HashMap<_, _> = known.iter().map(|it| ((it.event_id, it.subscriber.as_str()), it)).collect();
    let times = match inbox.pool() {
        Some(pool) => settled_at(pool, &events).await?,
        None => HashMap::new(),
    };
    let delivery = |(event, subscriber): (Uuid, &str)| {
        // Whether a backlog waits in the stream or is parked depends on the load, so both count as pending.
        let known = known.get(&(event, subscriber)).filter(|known| known.error.as_deref() != Some(QUEUED));
        let ending = known.map_or(Ending::Pending, |known| ending(known));
        let reason = known.and_then(|known| known.reason.clone()).filter(|_| ending != Ending::Retrying);
        let error = known.and_then(|known| known.error.as_deref()).map(shortened);
        let subscriber = subscriber.to_owned();
        let at = times.get(&(event, subscriber.clone())).copied();
        (Delivery { service: service.to_owned(), subscriber, event, ending, reason, error }, at)
    };
    Ok(wanted.into_iter().map(delivery).collect())
}

fn ending(known: &Delivered) -> Ending {
    match (known.state.as_str(), known.reason.as_deref()) {
        ("handled", _) => Ending::Handled,
        ("no_effect", _) => Ending::NoEffect,
        // Whether a retry waits in memory or is parked depends on the load, so both count as retrying.
        ("retrying", _) | ("parked", Some("retrying")) => Ending::Retrying,
        ("parked", _) => Ending::Parked,
        ("discarded", _) => Ending::Discarded,
        _ => Ending::Dead,
    }
}

/// Lists a flow's dead letters with the builds that failed. Those that were redriven are in the record of their redrive.
pub(super) async fn failures(pool: &PgPool, service: &str, flow: &[StoredEvent]) -> sqlx::Result<Vec<FailedDelivery>> {
    let events: Vec<Uuid> = flow.iter().map(StoredEvent::occurrence).collect();
    let rows = sqlx::query!(
        r#"
        select event_id as "event_id!", subscriber as "subscriber!", build, null as error
        from mesh.dead_letter where event_id = any ($1) and (state <> 'parked' or history <> '[]')
        union
        select event_id, subscriber, build, error
        from mesh.operation_item where event_id = any ($1) and outcome = 'redriven' and attempts > 0
        order by 1, 2
        "#,
        &events,
    );
    let mut failures = Vec::new();
    for row in rows.fetch_all(pool).await? {
        let mut failure = FailedDelivery::default();
        failure.event = row.event_id;
        failure.service = service.to_owned();
        failure.subscriber = row.subscriber;
        failure.build = row.build;
        failure.error = row.error.as_deref().map(shortened);
        failures.push(failure);
    }
    Ok(failures)
}

async fn settled_at(pool: &PgPool, events: &[Uuid]) -> sqlx::Result<HashMap<(Uuid, String), i64>> {
    let rows = sqlx::query!(
        r#"
        select event_id, subscriber, (extract(epoch from settled_at) * 1e6)::bigint as "at!"
        from mesh.inbox where event_id = any($1)
        "#,
        events,
    )
    .fetch_all(pool)
    .await?;
    let claimed_at = rows.into_iter().map(|row| ((row.event_id, row.subscriber), row.at));
    Ok(claimed_at.chain(super::sagas::handled_at(pool, events).await?).collect())
}

/// Returns the events that the service published in each flow, by flow index. Derived ids begin with the millisecond of their
/// root, so the index on ids finds them regardless of their keys.
pub(super) async fn published(
    pool: Option<&PgPool>,
    flows: &[Vec<StoredEvent>],
) -> sqlx::Result<HashMap<usize, Vec<Published>>> {
    let mut found: HashMap<usize, Vec<Published>> = HashMap::new();
    let Some(pool) = pool else { return Ok(found) };
    let range = |event: &StoredEvent| (event.id().as_u128() & !NON_TIMESTAMP_BITS, event.metadata().correlation_id);
    let ranges: BTreeSet<(u128, Uuid)> = flows.iter().flatten().map(range).collect();
    let lows: Vec<Uuid> = ranges.iter().map(|(low, _)| Uuid::from_u128(*low)).collect();
    let highs: Vec<Uuid> = ranges.iter().map(|(low, _)| Uuid::from_u128(low | NON_TIMESTAMP_BITS)).collect();
    let ids: Vec<Uuid> = ranges.iter().map(|(_, flow)| *flow).collect();
    let rows = sqlx::query!(
        r#"
        select r.flow as "flow!", s.event_id, s.stream_sequence, (extract(epoch from s.created_at) * 1e6)::bigint as "at!"
        from unnest($1::uuid[], $2::uuid[], $3::uuid[]) as r (flow, low, high)
        cross join lateral (
            select event_id, stream_sequence, created_at, headers
            from mesh.outbox_sent where event_id between r.low and r.high offset 0
        ) s
        where strpos(s.headers, '["ce-correlationid","' || r.flow || '"]') > 0
           or strpos(s.headers, '["ce-startedby","' || r.flow || '"]') > 0
        "#,
        &ids,
        &lows,
        &highs,
    )
    .fetch_all(pool)
    .await?;
    for row in rows {
        // The headers of linked flows may name one flow, so a row can be listed for several.
        let has_header = |flow: &[StoredEvent]| flow.iter().any(|it| it.metadata().correlation_id == row.flow);
        for (index, _) in flows.iter().enumerate().filter(|(_, flow)| has_header(flow)) {
            let sequence = row.stream_sequence.unsigned_abs();
            found.entry(index).or_default().push(Published { id: row.event_id, sequence, at: row.at });
        }
    }
    Ok(found)
}

/// For each flow, the last `ce-sequence` of the key of its first event. A service without a database has published nothing.
pub(super) async fn last_sequences(pool: Option<&PgPool>, flows: &[Vec<StoredEvent>]) -> sqlx::Result<Vec<u64>> {
    let Some(pool) = pool else { return Ok(vec![0; flows.len()]) };
    let keys: Vec<&str> = flows.iter().map(|flow| flow.first().map_or("", |event| &event.metadata().key)).collect();
    let versions = sqlx::query_scalar!(
        r#"
        select coalesce((select version from mesh.key_version where partition_key = k.key), 0) as "version!"
        from unnest($1::text[]) with ordinality as k (key, position)
        order by k.position
        "#,
        &keys as &[&str],
    );
    Ok(versions.fetch_all(pool).await?.into_iter().map(i64::unsigned_abs).collect())
}
