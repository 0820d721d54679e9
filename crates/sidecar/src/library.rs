//! Hands the runtime what a program on a library declares.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use reqwest::header::CONTENT_TYPE;
use sagamesh::Failure;
use sagamesh::remote::{
    Answer, HandlerKind, Library, Mode, Post, Program, ProgramHealth, RemoteCron, RemoteOperation, RemoteSubscriber,
    RouteRequest,
};
use serde_json::value::RawValue;

use crate::declared::Schemas;
use crate::hints::Hints;
use crate::subscribers::{Cron, Operation, SagaStep, Subscriber, Subscribers};
use crate::webhook::{Webhook, below};

/// How much of a route's refusal is quoted.
const EXCERPT_CHARS: usize = 500;

pub(crate) struct LibraryProgram {
    /// Its URL is the program's own.
    pub(crate) webhook: Webhook,
    pub(crate) schemas: Schemas,
    pub(crate) hints: Option<Hints>,
}

impl Program for LibraryProgram {
    fn ask<'a>(
        &'a self,
        path: &'a str,
        media_type: &'static str,
        post: Post,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(self.webhook.ask(path, media_type, post))
    }

    fn failure(&self, status: u16, headers: &HashMap<String, String>, body: &str) -> Option<Failure> {
        self.webhook.failure(status.try_into().ok()?, &headers.try_into().ok()?, body.as_bytes())
    }

    fn request(&self, request: RouteRequest) -> BoxFuture<'_, anyhow::Result<(u16, String)>> {
        Box::pin(async move {
            let RouteRequest { method, target, rerun, media_type, body } = request;
            let request = self.webhook.clients.unpooled.request(method.parse()?, below(&self.webhook.url, &target)?);
            let request = media_type.into_iter().fold(request, |request, it| request.header(CONTENT_TYPE, it));
            let response = request.header("mesh-rerun", rerun).body(body).send().await?;
            let status = response.status().as_u16();
            let text = response.text().await?;
            // The beginning of a page says nothing about its error.
            let text = if text.trim_start().starts_with('<') { "" } else { text.trim() };
            Ok((status, text.replace(char::is_control, " ").chars().take(EXCERPT_CHARS).collect()))
        })
    }

    fn problem(&self, event_type: &str, body: &RawValue) -> Option<String> {
        self.schemas.problem(event_type, body)
    }

    fn committed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            match &self.hints {
                Some(hints) => hints.next().await,
                None => std::future::pending().await,
            }
        })
    }

    fn health(&self) -> Option<&Arc<ProgramHealth>> {
        self.webhook.health.as_ref()
    }
}

/// The kind of a subscriber that the library serves.
pub(crate) fn kind(declared: &Subscribers, subscriber: &Subscriber) -> HandlerKind {
    match (&subscriber.step, subscriber.mode) {
        (Some(SagaStep { saga, key, has_transaction }), _) => HandlerKind::LibraryStep {
            saga: leak(saga),
            version: declared.sagas.iter().find(|it| it.name == *saga).map_or(1, |saga| saga.version),
            key: key.as_deref().map(leak),
            has_transaction: *has_transaction,
        },
        (None, Mode::Reply) => HandlerKind::LibraryCall,
        (None, Mode::Claim) => HandlerKind::LibraryClaim,
    }
}

pub(crate) fn new(declared: Subscribers, program: LibraryProgram, subscribers: Vec<RemoteSubscriber>) -> Library {
    let Subscribers { operations, crons, mut publishers, requests, .. } = declared;
    let operation =
        |Operation { name, only_publishes, secret, .. }| RemoteOperation { name: name.leak(), only_publishes, secret };
    let cron = |Cron { name, schedule, time_zone, latest_only }| {
        let publishes = publishers.remove(&name).unwrap_or_default();
        RemoteCron { name: name.leak(), schedule, time_zone, publishes, latest_only }
    };
    Library {
        program: Arc::new(program),
        subscribers,
        operations: operations.into_iter().map(operation).collect(),
        recorded_publishers: requests.into_iter().filter(|(_, it)| it.recorded).map(|(name, _)| name).collect(),
        crons: crons.into_iter().map(cron).collect(),
    }
}

/// The runtime's names live as long as the process.
fn leak(name: &str) -> &'static str {
    name.to_owned().leak()
}
