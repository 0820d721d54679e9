//! A service's side of capture and replay: it reports its part in flows and, in a sandbox, takes one step at a time.

mod calls;
mod records;
mod requests;
mod sagas;
pub(crate) mod sandbox;
pub(crate) mod state;
pub(crate) mod tables;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use capture::protocol::{CaptureReply, CaptureRequest, Description, Part, Published, REFUSED, Reply, Request};
use capture::{Ending, StoredEvent};
use futures_util::future::{BoxFuture, FutureExt};
use serde_json::Value;
use sqlx::PgPool;
use tokio::time::Instant;
use uuid::Uuid;

use crate::base::context::ServiceContext;
use crate::base::errors::describe;
use crate::delivery::{Delivery, ErasedSubscriber, HeldMessages, Incoming, Next, Registry, RetryCause, Verdict};
use crate::handler::act;
use crate::handler::replayable::Redo;
use crate::handler::tx::Tx;
use crate::http::record::Record;
use crate::http::{Problem, Rerun};
use crate::outbox::schedule::firing;
use crate::sidecar::http::{RemoteOperations, RouteRecord};
use crate::store::Records;
use state::State;

/// The pause before a delivery that could not begin is tried again.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a capture waits for the outbox to list an event that the stream has just stored.
const RECORDED_WITHIN: Duration = Duration::from_millis(500);
/// How long an outage is retried. Short, because a dependency that the sandbox lacks will not appear.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// An execution that outlasted its time-out may still commit.
const RUNNING_TIMEOUT: Duration = Duration::from_secs(60);

/// Answers the endpoints `capture` and `replay`.
pub(crate) struct Replayer<I: Records> {
    registry: Registry<I::Context>,
    delivery: Delivery<I>,
    pub(crate) state: State,
    pub(crate) timers: Vec<String>,
    /// The routes to which recorded requests are sent again.
    pub(crate) routes: Router,
    /// The program that gets them instead, if this is its sidecar.
    pub(crate) remote: Option<RemoteOperations>,
    /// Replay steps are accepted only in a sandbox.
    pub(crate) in_sandbox: bool,
}

impl<I: Records> std::fmt::Debug for Replayer<I> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replayer").field("in_sandbox", &self.in_sandbox).finish_non_exhaustive()
    }
}

impl<I: Records> Replayer<I> {
    pub(crate) fn new(
        inbox: I,
        context: &Arc<ServiceContext>,
        registry: Registry<I::Context>,
        in_sandbox: bool,
    ) -> Self {
        // A sandbox neither waits for a newer build nor parks retries.
        let mut delivery = Delivery::new(inbox, Arc::clone(context), Duration::ZERO);
        delivery.held = HeldMessages::unlimited();
        Self {
            registry,
            delivery,
            state: State::default(),
            timers: Vec::new(),
            routes: Router::new(),
            remote: None,
            in_sandbox,
        }
    }

    /// Returns the service's part in each flow. Read-only.
    pub(crate) async fn capture(&self, request: CaptureRequest) -> anyhow::Result<CaptureReply> {
        let wanted: Vec<Vec<(Uuid, &'static str)>> =
            request.flows.iter().map(|flow| self.deliveries_of(flow)).collect();
        let mut recorded = self.recorded(wanted.concat()).await?.into_iter();
        let mut published = self.published(&request.flows).await?;
        let last_sequences = records::last_sequences(self.delivery.inbox.pool(), &request.flows).await?;
        let mut flows = Vec::new();
        for (index, (flow, wanted)) in request.flows.iter().zip(wanted).enumerate() {
            let (state, state_error) = match self.export(flow).await {
                Ok((state, lacks)) => (state, (!lacks.is_empty()).then(|| records::shortened(&lacks.join("; ")))),
                Err(error) => (None, Some(records::shortened(&describe(&*error)))),
            };
            let deliveries = recorded.by_ref().take(wanted.len()).collect();
            let mut part = Part {
                state,
                state_error,
                deliveries,
                published: published.remove(&index).unwrap_or_default(),
                last_sequence: last_sequences.get(index).copied(),
            };
            sagas::date_published(&self.state.sagas, flow, &mut part);
            flows.push(part);
        }
        let subscribers = self.registry.iter().map(|subscriber| subscriber.name().to_owned()).collect();
        Ok(CaptureReply { build: self.delivery.context.build.to_owned(), subscribers, flows })
    }

    /// Lists the events that the service published in each flow. Waits for the newest, because the relay records them late.
    async fn published(&self, flows: &[Vec<StoredEvent>]) -> sqlx::Result<HashMap<usize, Vec<Published>>> {
        let context = &self.delivery.context;
        let recently = context.clock.now().as_offset() - RECORDED_WITHIN;
        let is_new = |event: &&StoredEvent| {
            event.metadata().event_type.domain == context.name && event.stored_at().as_offset() > recently
        };
        let new: Vec<Uuid> = flows.iter().flatten().filter(is_new).map(StoredEvent::id).collect();
        let until = Instant::now() + RECORDED_WITHIN;
        loop {
            let published = records::published(self.delivery.inbox.pool(), flows).await?;
            let is_listed = |id: &Uuid| published.values().flatten().any(|row| row.id == *id);
            if new.iter().all(is_listed) || Instant::now() >= until {
                return Ok(published);
            }
            tokio::time::sleep(RECORDED_WITHIN / 10).await;
        }
    }

    /// Pairs each occurrence in a flow with each subscriber that consumes it.
    fn deliveries_of(&self, flow: &[StoredEvent]) -> Vec<(Uuid, &'static str)> {
        let mut deliveries = Vec::new();
        for event in flow {
            let readers = self.registry.iter().filter(|it| it.reads().contains(&event.metadata().event_type));
            for delivery in readers.map(|subscriber| (event.occurrence(), subscriber.name())) {
                if !deliveries.contains(&delivery) {
                    deliveries.push(delivery);
                }
            }
        }
        deliveries
    }

    async fn recorded(
        &self,
        wanted: Vec<(Uuid, &'static str)>,
    ) -> anyhow::Result<Vec<(capture::Delivery, Option<i64>)>> {
        records::deliveries(&self.delivery.inbox, self.delivery.context.name, wanted).await
    }

    async fn export(&self, flow: &[StoredEvent]) -> anyhow::Result<(Option<Value>, Vec<String>)> {
        let Some(pool) = self.delivery.inbox.pool() else { return Ok((None, Vec::new())) };
        self.state.export(pool, &self.delivery.context, flow).await
    }

    /// Takes one step of a replay.
    pub(crate) async fn step(&self, request: Request) -> Reply {
        let reply = match request {
            Request::Describe => Ok(Reply::Described(self.description())),
            Request::Import(state) => self.import(state).await,
            Request::Redo(event) => {
                self.with_rows(&event, &capture::publishing_turn(&event), self.redo(&event).boxed()).await
            }
            Request::Deliver { event, subscriber, again, once } => {
                self.with_rows(&event, &subscriber, self.deliver(&event, &subscriber, again, once).boxed()).await
            }
        };
        reply.unwrap_or_else(|error| Reply::Failed(records::shortened(&describe(&*error))))
    }

    /// Runs the step of `handler` on the rows that it found in production.
    async fn with_rows(
        &self,
        event: &StoredEvent,
        handler: &str,
        step: BoxFuture<'_, anyhow::Result<Reply>>,
    ) -> anyhow::Result<Reply> {
        let State { tables, restorer, .. } = &self.state;
        match self.delivery.inbox.pool().filter(|_| !tables.is_empty()) {
            Some(pool) => restorer.around(pool, tables, (event.occurrence(), handler), step).await,
            None => step.await,
        }
    }

    /// Takes one step, then waits until the relay has published the events that it committed.
    pub(crate) async fn step_and_publish(&self, request: Request) -> Reply {
        let reply = self.step(request).await;
        let Some(pool) = self.delivery.inbox.pool() else { return reply };
        sandbox::published(pool).await.map_or_else(|error| Reply::Failed(describe(&*error)), |()| reply)
    }

    pub(crate) fn description(&self) -> Description {
        let subscriber = |it: &Arc<dyn ErasedSubscriber<I::Context>>| {
            (it.name().to_owned(), it.reads().iter().map(ToString::to_string).collect())
        };
        Description {
            build: self.delivery.context.build.to_owned(),
            subscribers: self.registry.iter().map(subscriber).collect(),
            timers: self.timers.clone(),
            has_state: !self.state.is_empty(),
        }
    }

    async fn import(&self, exported: Value) -> anyhow::Result<Reply> {
        let pool = self.delivery.inbox.pool().context("the service has no database")?;
        self.state.import(pool, exported).await.map(|()| Reply::Done)
    }

    async fn redo(&self, event: &StoredEvent) -> anyhow::Result<Reply> {
        let Some(pool) = self.delivery.inbox.pool() else { return Ok(Reply::Unknown) };
        if event.is_scheduled() {
            return self.fire(pool, event).await;
        }
        if event.is_act_record() {
            let is_redone = act::replay(pool, &self.delivery.context, &self.state.sagas, event).await?;
            return Ok(if is_redone { Reply::Done } else { Reply::Unknown });
        }
        requests::keep_flow_id(pool, event.metadata()).await?;
        match self.run_again(pool, event).await {
            Ok(Redo::Done) => Ok(Reply::Done),
            Ok(Redo::Unknown) => Ok(Reply::Unknown),
            Err(error) if is_client_error(&error) => Err(error.context(REFUSED)),
            Err(error) => Err(error),
        }
    }

    /// Repeats the request or timer tick that published `event`: by the service's own `Replay`, or else from the request's record.
    async fn run_again(&self, pool: &PgPool, event: &StoredEvent) -> anyhow::Result<Redo> {
        if let Some(own) = self.state.own.as_ref().filter(|_| !capture::silent::is_stand_in(event)) {
            let mut tx = Tx::begin_redo(&pool.clone().into(), &self.delivery.context, event).await?;
            let redone = own.redo(&mut tx, event).await;
            if matches!(redone, Ok(Redo::Done)) {
                tx.commit().await?;
                return redone;
            }
            tx.rollback().await?;
            redone?;
        }
        let Some(found) = requests::find(pool, event).await? else { return Ok(Redo::Unknown) };
        match self.send_again(pool, &found.json, event).await {
            // The refusal says nothing about the code, just as that of a request without its credentials.
            Err(error) if found.lacks_secret && (is_client_error(&error) || error.to_string() == REFUSED) => {
                Ok(Redo::Unknown)
            }
            Err(error) if found.lacks_secret => {
                Err(error.context("the request failed, with placeholders for its secrets"))
            }
            sent => sent,
        }
    }

    async fn send_again(&self, pool: &PgPool, json: &str, event: &StoredEvent) -> anyhow::Result<Redo> {
        if let Ok(record) = serde_json::from_str::<RouteRecord>(json) {
            let Some(program) = &self.remote else { return Ok(Redo::Unknown) };
            requests::prepare_serial_key(pool, json, &event.metadata().key).await?;
            return program.rerun_route(&self.delivery.context, &record, event).await;
        }
        let record: Record = serde_json::from_str(json)?;
        match &self.remote {
            Some(program) => program.rerun(&self.delivery.context, &record, event).await,
            None => Rerun::send(&self.routes, &record, event).await,
        }
    }

    /// Publishes a scheduled event now. An event scheduled by a request that was not redone comes from the capture instead.
    async fn fire(&self, pool: &PgPool, event: &StoredEvent) -> anyhow::Result<Reply> {
        if firing::fire_now(pool, &event.metadata().key, event.id()).await? {
            return Ok(Reply::Done);
        }
        let is_of_subscriber = self.registry.iter().any(|subscriber| subscriber.name() == event.emitter());
        anyhow::ensure!(!is_of_subscriber, "it was not scheduled, or was cancelled");
        Ok(Reply::Unknown)
    }

    /// The production path of a delivery, without the pauses between its attempts.
    async fn deliver(&self, event: &StoredEvent, name: &str, again: bool, once: bool) -> anyhow::Result<Reply> {
        let subscriber = self.registry.iter().find(|it| it.name() == name).context("it has no such subscriber")?;
        if let Some(pool) = self.delivery.inbox.pool().filter(|_| !self.state.sagas.is_empty()) {
            sagas::restore(pool, event.occurrence(), name).await?;
        }
        let incoming = Arc::new(Incoming::new(event.raw().clone(), event.sequence(), event.stored_at(), again));
        self.make_attempts(subscriber, &incoming, once).await;
        if let Some(pool) = self.delivery.inbox.pool().filter(|_| self.state.makes_calls && !once)
            && calls::redrive(pool, event.occurrence(), name).await?
        {
            self.make_attempts(subscriber, &incoming, once).await;
        }
        let (mut delivery, _) = self.recorded(vec![(event.occurrence(), subscriber.name())]).await?.remove(0);
        if delivery.ending == Ending::Pending {
            delivery.ending = Ending::Retrying;
            delivery.reason = Some(RetryCause::Outage.code().to_owned());
        }
        Ok(Reply::Delivered(delivery))
    }

    /// Delivers an event until it is settled, or with `once`, until its first failure.
    async fn make_attempts(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Arc<Incoming>,
        once: bool,
    ) {
        let mut next = Next::on_arrival(incoming);
        let mut since = Instant::now();
        while let Verdict::Retry(retry) = self.delivery.deliver(subscriber, incoming, &mut next).await.verdict {
            match retry.cause {
                RetryCause::Failure if once => break,
                RetryCause::Failure => since = Instant::now(),
                RetryCause::Running if since.elapsed() < RUNNING_TIMEOUT => tokio::time::sleep(PAUSE).await,
                _ if since.elapsed() < OUTAGE_TIMEOUT => tokio::time::sleep(PAUSE).await,
                _ => break,
            }
        }
    }
}

fn is_client_error(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|problem: &Problem| problem.status().is_client_error())
}
