//! The background tasks that keep the read model current. Each outlasts any outage of NATS or PostgreSQL.

mod dead_letters;
mod erasure;
mod index;
mod ingest;
mod reader;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use envelope::Timestamp;
use flows::Timeline;
use futures_util::StreamExt;
use futures_util::future::join_all;
use protocol::dead::{LIMIT_MAX, ListRequest};
use protocol::errors::describe;
use protocol::heartbeat::Handler;
use tokio::task::JoinSet;

use crate::clock;
use crate::state::Observer;
use crate::store::Explanation;
use crate::view::Freshness;

pub(crate) use ingest::reset;

const DUE_AT_ONCE: i64 = 500;
const EXPLAINED_AT_ONCE: i64 = 200;
/// How long a service may take to explain why flows wait.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause of a task with a backlog, in which the stream's writer gets the lock.
const YIELD: Duration = Duration::from_millis(20);
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Whether a task has more to do right away.
type More = anyhow::Result<bool>;

/// Starts the tasks. They end when the set is dropped.
pub(crate) fn spawn(observer: &Observer, retention: Duration) -> JoinSet<()> {
    let every = Duration::from_millis;
    let mut tasks = JoinSet::new();
    tasks.spawn(ingest::run(observer.clone()));
    tasks.spawn(repeat(observer.clone(), "listen to heartbeats", every(1_000), listen));
    tasks.spawn(repeat(observer.clone(), "check on silent services", every(1_000), check_silent_services));
    tasks.spawn(repeat(observer.clone(), "count dead letters", every(3_000), count_dead_letters));
    tasks.spawn(repeat(observer.clone(), "find flows with dead letters", every(3_000), |observer| async move {
        dead_letters::mark_flows(&observer).await.map(|()| false)
    }));
    tasks.spawn(repeat(observer.clone(), "mark overdue flows", every(250), mark_overdue));
    tasks.spawn(repeat(observer.clone(), "explain open flows", every(500), explain));
    tasks.spawn(repeat(observer.clone(), "read the declarations", every(5_000), reload_declarations));
    tasks.spawn(repeat(observer.clone(), "apply changed declarations", every(1_000), rederive));
    tasks.spawn(repeat(observer.clone(), "expire flows", every(5_000), move |observer| expire(observer, retention)));
    tasks.spawn(repeat(observer.clone(), "answer erasures", every(1_000), |observer| async move {
        erasure::serve(&observer).await.map(|()| false)
    }));
    tasks.spawn(repeat(observer.clone(), "serve the index", every(1_000), move |observer| async move {
        index::serve(&observer, retention).await.map(|()| false)
    }));
    tasks
}

async fn repeat<F: Future<Output = More>>(
    observer: Observer,
    task: &str,
    pause: Duration,
    step: impl Fn(Observer) -> F,
) {
    let mut is_failing = false;
    loop {
        let result = step(observer.clone()).await;
        if let (Err(error), false) = (&result, is_failing) {
            tracing::warn!("cannot {task}, and will keep trying: {}", describe(&**error));
        }
        is_failing = result.is_err();
        let pause = result.map_or(RETRY_AFTER, |has_more| if has_more { YIELD } else { pause });
        tokio::time::sleep(pause).await;
    }
}

async fn listen(observer: Observer) -> More {
    let mut messages = observer.mesh.nats().subscribe("mesh.ops.*").await?;
    while let Some(message) = messages.next().await {
        observer.heartbeats.record(&message.subject, &message.payload);
    }
    Ok(false)
}

/// Finds out which of the services that send no heartbeat are down. Silence proves nothing, since load delays heartbeats too.
async fn check_silent_services(observer: Observer) -> More {
    if !observer.is_connected() {
        return Ok(false);
    }
    let running = observer.heartbeats.by_service();
    let mut silent = Vec::from_iter(observer.model().declarations.services.iter().map(|entry| entry.service.clone()));
    silent.retain(|service| !running.contains_key(service));
    let checks: Vec<_> = silent.iter().map(|service| observer.mesh.is_down(service)).collect();
    let verdicts = join_all(checks).await;
    let down = silent.into_iter().zip(verdicts).filter(|(_, is_down)| *is_down).map(|(service, _)| service);
    observer.heartbeats.set_down(down.collect());
    Ok(false)
}

/// Counts one page of each service without a database, as many as the list of dead letters shows.
async fn count_dead_letters(observer: Observer) -> More {
    let request = ListRequest { limit: Some(LIMIT_MAX), ..ListRequest::default() };
    let mut counted = BTreeMap::new();
    for (service, beats) in observer.heartbeats.by_service() {
        if beats.iter().any(|beat| beat.details.database.is_some()) {
            continue;
        }
        // A service in another language may send heartbeats and have no control endpoints.
        let Ok(page) = observer.ask(&service, &request).await else { continue };
        let mut subscribers: BTreeMap<String, Handler> = BTreeMap::new();
        for dead_letter in page.letters {
            let none = Handler { subscriber: dead_letter.subscriber.clone(), ..Handler::default() };
            let failures = subscribers.entry(dead_letter.subscriber).or_insert(none);
            failures.dead += u64::from(dead_letter.state == "dead");
            failures.parked += u64::from(dead_letter.state == "parked");
        }
        counted.insert(service, subscribers.into_values().collect());
    }
    observer.heartbeats.set_counted(counted);
    Ok(false)
}

async fn mark_overdue(observer: Observer) -> More {
    let flows = observer.store.due(clock::now(), DUE_AT_ONCE).await?;
    if flows.is_empty() {
        return Ok(false);
    }
    let mut writer = observer.store.write().await?;
    writer.derive(&observer.model().kinds, &flows, HashMap::new()).await?;
    observer.announce(writer.commit().await?);
    Ok(true)
}

/// Asks the services why open flows wait. Always pauses afterwards, so that a backlog of stuck flows does not overload them.
async fn explain(observer: Observer) -> More {
    // While the observer is behind, the events that flows seem to wait for may be in the stream already.
    if observer.status().state != Freshness::Live {
        return Ok(false);
    }
    let now = clock::now();
    let model = observer.model();
    let flows = observer.store.to_explain(now, EXPLAINED_AT_ONCE).await?;
    if flows.is_empty() {
        return Ok(false);
    }
    let read_to = observer.store.checkpoint().await?.stream_sequence;
    let derived = observer.store.derived(&flows, &model.kinds, now).await?;
    let timelines: Vec<Timeline> = derived.into_iter().map(|flow| flow.timeline).collect();
    let waits = observer.waits(&timelines, read_to, &model, EXPLAIN_TIMEOUT).await?;
    let explained = timelines.iter().zip(&waits);
    let explanations = explained.map(|(flow, waits)| (flow.flow_id, Explanation::new(flow, waits, now))).collect();
    let mut writer = observer.store.write().await?;
    writer.derive(&observer.model().kinds, &flows, explanations).await?;
    observer.announce(writer.commit().await?);
    Ok(false)
}

async fn reload_declarations(observer: Observer) -> More {
    if observer.is_connected() {
        let (declarations, roles) = observer.mesh.declarations_and_roles().await?;
        observer.set_declarations(declarations, &roles);
    }
    Ok(false)
}

async fn rederive(observer: Observer) -> More {
    let checkpoint = observer.store.checkpoint().await?;
    if checkpoint.declarations == observer.model().digest && checkpoint.rederive_from.is_none() {
        return Ok(false);
    }
    let mut writer = observer.store.write().await?;
    let model = observer.model();
    writer.rederive(&model.kinds, &model.digest).await?;
    observer.announce(writer.commit().await?);
    Ok(true)
}

async fn expire(observer: Observer, retention: Duration) -> More {
    observer.metrics.upkeep();
    let mut writer = observer.store.write().await?;
    let has_more = writer.expire(cutoff(retention)).await?;
    observer.announce(writer.commit().await?);
    Ok(has_more)
}

/// The time before which a flow must have ended to expire.
fn cutoff(retention: Duration) -> Timestamp {
    let retention = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);
    clock::at(clock::now().unix_millis() - retention)
}
