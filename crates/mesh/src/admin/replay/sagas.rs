//! Saga state in a capture. It travels inside the service's state, so it gets the same pseudonyms.
//!
//! A capture holds each state as the flow first found it, and again wherever another flow changed it in between. A replay
//! computes the rest, so that it tests the steps and carries out an operator's corrections.

use std::collections::{BTreeMap, HashMap, HashSet};

use capture::protocol::Part;
use capture::{StoredEvent, state};
use envelope::json::Json;
use protocol::act::{Done, NewValue, Record};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

use crate::handler::saga::outline::SagaOutline;
use crate::handler::saga::table::{self, Row};

/// A state as one delivery found it. Field names are prefixed, so that none is mistaken for a personal field of an event.
#[derive(Serialize, Deserialize)]
pub(super) struct Snapshot {
    #[serde(rename = "mesh.event")]
    event_id: Uuid,
    #[serde(rename = "mesh.subscriber")]
    subscriber: String,
    #[serde(rename = "mesh.key")]
    key: String,
    #[serde(rename = "mesh.version")]
    version: i32,
    #[serde(rename = "mesh.value", default, skip_serializing_if = "Option::is_none")]
    value: Option<Value>,
}

/// A step, and the state that it found.
struct StepInput {
    event_id: Uuid,
    subscriber: String,
    saga: String,
    row: Row,
}

/// Lists the states that a flow's steps found.
pub(super) async fn export(
    pool: &PgPool,
    sagas: &[SagaOutline],
    flow: &[StoredEvent],
) -> anyhow::Result<Vec<Snapshot>> {
    let mut snapshots = Vec::new();
    let mut left_at = HashMap::new();
    let corrections: HashSet<_> = flow.iter().filter_map(repeatable_correction).collect();
    for StepInput { event_id, subscriber, saga, row } in found(pool, sagas, flow).await? {
        let mut steps = row.steps + 1;
        while corrections.contains(&(saga.clone(), row.key.clone(), steps)) {
            steps += 1;
        }
        // More steps than the flow has left mean that something came between which a replay cannot compute.
        let left = left_at.insert((saga, row.key.clone()), steps);
        if left.is_none_or(|left| left < row.steps) {
            let json = row.state.map(|json| Json::parse(json.as_bytes())).transpose()?;
            let value = json.as_ref().map(state::from_json);
            snapshots.push(Snapshot { event_id, subscriber, key: row.key, version: row.version, value });
        }
    }
    Ok(snapshots)
}

/// The saga, the key and the number of steps at which an operator corrected a state, if the record has all the new values.
fn repeatable_correction(event: &StoredEvent) -> Option<(String, String, i64)> {
    let Done::Corrected { saga, key, found, changes } = Record::read(event.metadata(), &event.raw().body)?.done else {
        return None;
    };
    changes.iter().all(|change| change.to != NewValue::Withheld).then_some((saga, key, found.steps))
}

/// Lists the state that each step of the flow found, in order. A step that has not committed would find the current one.
async fn found(pool: &PgPool, sagas: &[SagaOutline], flow: &[StoredEvent]) -> sqlx::Result<Vec<StepInput>> {
    let events: Vec<Uuid> = flow.iter().map(StoredEvent::occurrence).collect();
    let select = sqlx::query!(
        r#"
        select event_id, subscriber, saga, key, state::text, version, steps from mesh.saga_step
        where event_id = any ($1) order by handled_at, steps
        "#,
        &events
    );
    let select = select.map(|it| {
        let row = Row { key: it.key, state: it.state, version: it.version, steps: it.steps };
        StepInput { event_id: it.event_id, subscriber: it.subscriber, saga: it.saga, row }
    });
    let mut found = select.fetch_all(pool).await?;
    let committed: HashSet<_> = found.iter().map(|it| (it.event_id, it.subscriber.as_str())).collect();
    let mut open = BTreeMap::new();
    for event in flow {
        for (saga, step) in sagas.iter().flat_map(|saga| saga.steps.iter().map(|step| (saga.name, step))) {
            let delivery = (event.occurrence(), step.subscriber);
            if !committed.contains(&delivery)
                && let Some(key) = (step.key)(event.raw())
            {
                open.entry((saga, key)).or_insert(delivery);
            }
        }
    }
    for ((saga, key), (event_id, subscriber)) in open {
        let row = table::read(pool, saga, &key).await?;
        found.extend(row.map(|row| StepInput {
            event_id,
            subscriber: subscriber.to_owned(),
            saga: saga.to_owned(),
            row,
        }));
    }
    Ok(found)
}

pub(super) async fn import(pool: &PgPool, sagas: &[SagaOutline], snapshots: Vec<Snapshot>) -> sqlx::Result<()> {
    let mut seen = HashSet::new();
    for Snapshot { event_id, subscriber, key, version, value } in snapshots {
        // A step that the code has lost shows as a difference of the replay.
        let has_step = |saga: &&SagaOutline| saga.steps.iter().any(|step| step.subscriber == subscriber);
        let Some(saga) = sagas.iter().find(has_step) else { continue };
        let insert = sqlx::query!(
            r#"
            insert into mesh.saga_step (event_id, subscriber, saga, key, state, version, steps)
            values ($1, $2, $3, $4, $5::text::json, $6, 0) on conflict do nothing
            "#,
            event_id,
            subscriber,
            saga.name,
            key,
            value.map(|value| state::to_json(&value).to_string()),
            version
        );
        insert.execute(pool).await?;
        // The first snapshot applies now, because a mutated replay may begin with another step.
        if seen.insert((saga.name, key)) {
            restore(pool, event_id, &subscriber).await?;
        }
    }
    Ok(())
}

/// Applies the snapshot that was imported for a delivery, once. A row of a settled delivery is the step's own record.
pub(super) async fn restore(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<()> {
    let apply = sqlx::query!(
        r#"
        with snapshot as (
            delete from mesh.saga_step
            where event_id = $1 and subscriber = $2
              and not exists (select from mesh.inbox where event_id = $1 and subscriber = $2)
            returning saga, key, state, version
        )
        insert into mesh.saga_state (saga, key, state, version) select saga, key, state, version from snapshot
        on conflict (saga, key) do update set state = excluded.state, version = excluded.version
        "#,
        event_id,
        subscriber
    );
    apply.execute(pool).await.map(drop)
}

/// Returns when each step for these events held its state's lock, in microseconds. Unlike the time of the inbox claim, that shows
/// which of two replicas won a race.
pub(super) async fn handled_at(pool: &PgPool, events: &[Uuid]) -> sqlx::Result<Vec<((Uuid, String), i64)>> {
    let select = sqlx::query!(
        r#"
        select event_id, subscriber, (extract(epoch from handled_at) * 1e6)::bigint as "at!" from mesh.saga_step
        where event_id = any ($1)
        "#,
        events
    );
    select.map(|row| ((row.event_id, row.subscriber), row.at)).fetch_all(pool).await
}

/// Gives the events that a step published the time of that step. A shared transaction writes the outbox last, which would place
/// the step after later ones that published nothing.
pub(super) fn date_published(sagas: &[SagaOutline], flow: &[StoredEvent], part: &mut Part) {
    let is_step = |name: &str| sagas.iter().flat_map(|saga| &saga.steps).any(|step| step.subscriber == name);
    let steps = part.deliveries.iter().filter(|(delivery, _)| is_step(&delivery.subscriber));
    let times: HashMap<_, _> = steps.map(|(it, at)| ((it.event, it.subscriber.as_str()), *at)).collect();
    let events: HashMap<_, _> = flow.iter().map(|event| (event.id(), event)).collect();
    let time_of_step = |id: Uuid| {
        let event = events.get(&id).filter(|event| !event.is_scheduled())?;
        let cause = events.get(&event.metadata().causation_id?)?;
        *times.get(&(cause.occurrence(), event.emitter()))?
    };
    part.published.iter_mut().for_each(|row| row.at = time_of_step(row.id).unwrap_or(row.at));
}
