//! Asks a library's pure steps, alone or in a list, and commits their answers in a transaction of the runtime.

use std::sync::Arc;

use anyhow::anyhow;
use envelope::ids;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde_json::value::RawValue;
use sqlx::PgPool;
use tracing::Span;
use uuid::Uuid;

use super::event::RemoteEvent;
use crate::base::context::ServiceContext;
use crate::delivery::Incoming;
use crate::delivery::registry::{AskedList, LibrarySteps, Prepared, PreparedBatch, PreparedStep, Runs};
use crate::handler::failure::Failure;
use crate::handler::saga::table::Row;
use crate::handler::subscriber::Handled;
use crate::handler::tx::Tx;
use crate::sidecar::handler::RemoteSubscriber;
use crate::sidecar::handler::effects::Allowed;
use crate::sidecar::handler::library::{Endpoint, JSON};
use crate::sidecar::handler::saga::{self as saga, Asked, ReadState, RemoteSaga, Stepped, Turn};

/// The subscriber that is one pure step.
pub(super) struct Steps {
    pub(super) subscriber: Arc<RemoteSubscriber>,
    pub(super) endpoint: Endpoint,
    pub(super) saga: Arc<RemoteSaga>,
    /// The field of the body that holds the saga's key, if that is not the event's.
    pub(super) field: Option<&'static str>,
}

/// The body of a request to a step.
#[derive(Serialize)]
struct StepInput<'a> {
    event: Box<RawValue>,
    key: &'a str,
    state: Option<&'a RawValue>,
    version: i32,
    seed: Uuid,
}

/// One attempt at one step.
pub(super) struct Stepping {
    steps: Arc<Steps>,
    event: RemoteEvent,
    /// The state that a rehearsal asks about.
    supposed: Option<Row>,
    /// The outer error is the event's own, and holds whatever the state is.
    asked: Result<(ReadState, Result<Stepped, Failure>), Failure>,
}

/// The answers to the deliveries of a list that its transaction has claimed.
struct AnsweredList {
    steps: Arc<Steps>,
    asked: Vec<Asked>,
}

impl Steps {
    fn key(&self, event: &RemoteEvent) -> Result<String, Failure> {
        saga::key_of(&event.metadata, event.data.get().as_bytes(), self.field)
    }

    fn seed(&self, event: &RemoteEvent, service: &str) -> Uuid {
        ids::derive_named(event.metadata.occurrence(), &format!("{service}/{}", self.subscriber.name), "saga")
    }

    fn input(&self, event: &RemoteEvent, read: &ReadState, seed: Uuid) -> serde_json::Result<String> {
        let state = read.stored.as_ref().and_then(|row| row.state.as_deref());
        serde_json::to_string(&StepInput {
            event: RawValue::from_string(event.encode(None)?)?,
            key: &read.key,
            state: state.map(serde_json::from_str).transpose()?,
            version: read.stored.as_ref().map_or(self.saga.version.into(), |row| row.version),
            seed,
        })
    }

    async fn ask(&self, event: &RemoteEvent, read: &ReadState, service: &str) -> Result<Stepped, Failure> {
        let seed = self.seed(event, service);
        self.endpoint.post(JSON, seed, self.input(event, read, seed)?, event.trace()).await?.json()
    }

    async fn commit(&self, tx: &mut Tx, asked: Vec<Asked>) -> Result<Vec<Handled>, Failure> {
        let allowed = Allowed { publishes: &self.subscriber.publishes, program: &*self.endpoint.program };
        self.saga.commit(tx, (self.subscriber.name, allowed), asked).await
    }
}

impl LibrarySteps for Steps {
    fn ask_all<'a>(
        self: Arc<Self>,
        deliveries: &'a [(&'a Incoming, &'a Span)],
        pool: &'a PgPool,
        context: &'a ServiceContext,
    ) -> BoxFuture<'a, Result<AskedList, Failure>> {
        Box::pin(async move {
            let mut listed = Vec::new();
            let mut keys = Vec::new();
            let mut turns = Vec::new();
            for (index, (incoming, _)) in deliveries.iter().enumerate() {
                if let Ok(event) = RemoteEvent::read(&self.subscriber, incoming, 1)
                    && let (Ok(key), seed) = (self.key(&event), self.seed(&event, context.name))
                    && !self.endpoint.is_suspect(seed)
                    && let Some(turn) = self.saga.free_turn(&key)
                {
                    listed.push((index, event, seed));
                    keys.push(key);
                    turns.push(turn);
                }
            }
            let states = self.saga.read_all(pool, keys).await?;
            let input = |((index, event, seed), read): (&(usize, RemoteEvent, Uuid), &ReadState)| {
                deliveries[*index].1.in_scope(|| self.input(event, read, *seed))
            };
            let inputs = listed.iter().zip(&states).map(input).collect::<Result<Vec<_>, _>>()?;
            let seeds = Vec::from_iter(listed.iter().map(|(_, _, seed)| *seed));
            let answer = self.endpoint.post_list(JSON, &seeds, &inputs).await?;
            if let Some(reason) = answer.runs_alone() {
                context.runs_alone.record(self.subscriber.name, &reason);
            }
            let answers: Vec<Stepped> = answer.json()?;
            if answers.len() != listed.len() {
                return Err(Failure::Reject(anyhow!(
                    "the program has {} answers to {} steps",
                    answers.len(),
                    listed.len()
                )));
            }
            let (places, events): (_, Vec<_>) =
                listed.into_iter().map(|(index, event, _)| (index, event.metadata)).unzip();
            let asked = events.into_iter().zip(states).zip(answers);
            let asked = asked.map(|((event, read), answer)| Asked { event, read, answer: Ok(answer) }).collect();
            Ok(AskedList { places, asked, turns })
        })
    }

    fn prepare_commit(self: Arc<Self>, asked: Vec<Asked>) -> Box<dyn PreparedBatch> {
        Box::new(AnsweredList { steps: self, asked })
    }
}

impl Stepping {
    pub(super) fn new(steps: Arc<Steps>, event: RemoteEvent) -> Self {
        Self { steps, event, supposed: None, asked: Err(Failure::Retry(anyhow!("the step has not been asked"))) }
    }
}

impl PreparedStep for Stepping {
    fn suppose_state(&mut self, state: &Row) {
        self.supposed = Some(state.clone());
    }

    /// The step's failure waits for the transaction, whose claim may show that the delivery is settled or has to wait.
    fn ask<'a>(&'a mut self, pool: &'a PgPool, service: &'a str) -> BoxFuture<'a, Option<Turn>> {
        Box::pin(async move {
            match async { self.steps.saga.read(pool, self.steps.key(&self.event)?).await }.await {
                Ok((turn, mut read)) => {
                    if let Some(supposed) = self.supposed.clone() {
                        read.stored = Some(supposed).filter(|row| row.state.is_some());
                    }
                    let answer = self.steps.ask(&self.event, &read, service).await;
                    self.asked = Ok((read, answer));
                    Some(turn)
                }
                Err(failure) => {
                    self.asked = Err(failure);
                    None
                }
            }
        })
    }
}

impl Prepared for Stepping {
    fn runs(&mut self) -> Runs<'_> {
        Runs::AfterStep(self)
    }

    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            let (read, answer) = self.asked?;
            Ok(self.steps.commit(tx, vec![Asked { event: self.event.metadata, read, answer }]).await?[0])
        })
    }
}

impl PreparedBatch for AnsweredList {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Vec<Handled>, Failure>> {
        Box::pin(async move { self.steps.commit(tx, self.asked).await })
    }
}
