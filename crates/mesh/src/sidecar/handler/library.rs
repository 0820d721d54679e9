//! A program that speaks the libraries' protocol, which `docs/internals/library-protocol.md` describes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use envelope::TraceContext;
use futures_util::future::BoxFuture;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::health::{ProgramHealth, TimedOut};
use super::{ClosedConnection, Post, RemoteSubscriber};
use crate::base::patience;
use crate::handler::failure::{Failure, OrReject};

/// The media type of one event. None of these three is `application/json`, so that an application's body parser leaves the
/// signed bytes alone.
pub(crate) const EVENT: &str = "application/cloudevents+json";
/// The media type of a list of events.
pub(crate) const EVENTS: &str = "application/cloudevents-batch+json";
/// The media type of every other request.
pub(crate) const JSON: &str = "application/vnd.mesh+json";

/// The status with which a library says that its database is unavailable.
const UNAVAILABLE: u16 = 503;
/// The status with which a library says that it does not have a path.
const NOT_FOUND: u16 = 404;

/// How much of a program's reason for running alone is kept.
const REASON_CHARS_MAX: usize = 300;

/// The time for a program to check a value against its type.
pub(crate) const CHECK_WITHIN: Duration = Duration::from_secs(5);

/// A library waits five seconds for a connection, and then sends its delivery back. This leaves it a second to do so.
const CONNECTION_WITHIN: Duration = Duration::from_secs(6);

/// The declarations of a program on a library.
pub struct Library {
    /// The way to the program.
    pub program: Arc<dyn Program>,
    /// Its subscribers and the steps of its sagas.
    pub subscribers: Vec<RemoteSubscriber>,
    /// Its HTTP operations.
    pub operations: Vec<RemoteOperation>,
    /// The named publishers that record the requests to the application's own routes.
    pub recorded_publishers: Vec<String>,
    /// Its cron schedules.
    #[cfg(feature = "cron")]
    pub crons: Vec<RemoteCron>,
}

/// An operation that the program serves itself.
#[derive(Debug, Clone)]
pub struct RemoteOperation {
    /// See [`Operation::NAME`](crate::http::Operation::NAME).
    pub name: &'static str,
    /// See [`Operation::ONLY_PUBLISHES`](crate::http::Operation::ONLY_PUBLISHES).
    pub only_publishes: bool,
    /// See [`Operation::SECRET`](crate::http::Operation::SECRET).
    pub secret: BTreeSet<String>,
}

/// A cron schedule whose events the program makes.
#[cfg(feature = "cron")]
#[derive(Debug, Clone)]
pub struct RemoteCron {
    /// Its persistent name.
    pub name: &'static str,
    /// The cron pattern.
    pub schedule: String,
    /// The IANA time zone.
    pub time_zone: String,
    /// The events that it may publish.
    pub publishes: Vec<envelope::EventType>,
    /// Whether only the latest of the missed runs is made up.
    pub latest_only: bool,
}

/// A recorded request to an application's own route, as a replay sends it.
#[derive(Debug)]
pub struct RouteRequest {
    /// The HTTP method.
    pub method: String,
    /// The path and the query, percent-encoded.
    pub target: String,
    /// The header `mesh-rerun`, which a library heeds only in a sandbox.
    pub rerun: String,
    /// The header `content-type`.
    pub media_type: Option<String>,
    /// The body.
    pub body: String,
}

/// Sends requests to a library.
pub trait Program: Send + Sync {
    /// Posts to `path`. The error is for a request that got no answer.
    fn ask<'a>(&'a self, path: &'a str, media_type: &'static str, post: Post)
    -> BoxFuture<'a, Result<Answer, Failure>>;

    /// What a response means for a delivery, if a list's answer has it for one member. `None` has the delivery posted alone.
    fn failure(&self, _status: u16, _headers: &HashMap<String, String>, _body: &str) -> Option<Failure> {
        None
    }

    /// Sends a request to the application itself. Returns the status, and the beginning of a failure's text.
    fn request(&self, _: RouteRequest) -> BoxFuture<'_, anyhow::Result<(u16, String)>> {
        Box::pin(async { Err(anyhow!("the program has no routes of its own")) })
    }

    /// How a body violates the schema of its event, if it does.
    fn problem(&self, event_type: &str, body: &RawValue) -> Option<String>;

    /// Waits for a hint that the program has committed events of its own accord, as for a request. Hints may be lost.
    fn committed(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// See [`Transport::health`](super::Transport::health).
    fn health(&self) -> Option<&Arc<ProgramHealth>> {
        None
    }
}

/// A program's answer.
#[derive(Debug)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The body of a success, or what any other status means for a delivery.
    pub body: Result<Vec<u8>, Failure>,
}

impl Answer {
    /// The outcome of a redo. A program whose connections were lost in the same failover gives no reason to hold a key.
    pub(crate) fn of_redo(self) -> Result<(), Failure> {
        match self.body {
            Err(failure) if self.status == UNAVAILABLE => Err(Failure::Outage(anyhow!("{failure}"))),
            body => body.map(drop),
        }
    }

    /// The time of each handler in a program's own transaction. A library need not report it.
    pub(crate) fn handler_times(self) -> Result<Vec<Duration>, Failure> {
        #[derive(Default, Deserialize)]
        struct Committed {
            handler_ms: Vec<f64>,
        }
        let Committed { handler_ms } = serde_json::from_slice(&self.body?).unwrap_or_default();
        // The limit keeps the sums of any answer from overflowing.
        Ok(handler_ms.into_iter().map(|millis| Duration::from_secs_f64(millis.clamp(0.0, 1e9) / 1e3)).collect())
    }

    /// The failures of the handlers that have left a list, each with its index.
    pub(crate) fn failures(&self, program: &dyn Program) -> Vec<(usize, Failure)> {
        #[derive(Deserialize)]
        struct Committed {
            failures: Vec<Failed>,
        }
        #[derive(Deserialize)]
        struct Failed {
            index: usize,
            status: u16,
            headers: HashMap<String, String>,
            body: String,
        }
        let committed = self.body.as_ref().ok().and_then(|body| serde_json::from_slice::<Committed>(body).ok());
        let failure =
            |Failed { index, status, headers, body }| Some((index, program.failure(status, &headers, &body)?));
        committed.into_iter().flat_map(|committed| committed.failures).filter_map(failure).collect()
    }

    /// Why the program takes no more lists for this subscriber, if it says so.
    pub(crate) fn runs_alone(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Refused {
            runs_alone: String,
        }
        let Refused { runs_alone } = serde_json::from_slice(self.body.as_ref().ok()?).ok()?;
        Some(runs_alone.replace(char::is_control, " ").chars().take(REASON_CHARS_MAX).collect())
    }

    pub(crate) fn json<T: DeserializeOwned>(self) -> Result<T, Failure> {
        // The parser's message quotes a string of any length.
        let unreadable =
            |error: serde_json::Error| anyhow!("the program's answer cannot be read: {:.200}", error.to_string());
        serde_json::from_slice(&self.body?).map_err(unreadable).or_reject()
    }
}

/// One path of a program.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) program: Arc<dyn Program>,
    path: String,
    pub(crate) timeout: Duration,
    /// Whether the library waits for a connection first, which the timeout does not cover.
    pub(crate) has_transaction: bool,
}

impl Endpoint {
    /// The path `/mesh/<kind>/<name>`.
    pub(crate) fn new(program: &Arc<dyn Program>, kind: &str, name: &str, timeout: Duration) -> Self {
        Self { program: Arc::clone(program), path: format!("/mesh/{kind}/{name}"), timeout, has_transaction: false }
    }

    /// Posts `body`, unless the program cannot work.
    pub(crate) async fn post(
        &self,
        media_type: &'static str,
        key: Uuid,
        body: String,
        trace: Option<TraceContext>,
    ) -> Result<Answer, Failure> {
        let request = self.request(media_type, key, body, trace);
        ProgramHealth::guard(self.program.health().map(Arc::as_ref), &[key], request).await
    }

    /// Has the program check a value that an operator has given. A value that does not fit is a rejection.
    pub(crate) async fn check<T: DeserializeOwned>(&self, body: String) -> Result<T, Failure> {
        let answer = self.post(JSON, Uuid::nil(), body, None).await?;
        if answer.status == NOT_FOUND {
            let remedy = "upgrade its library, run `meshctl sync`, and deploy both";
            return Err(Failure::Reject(anyhow!("the program does not answer {}: {remedy}", self.path)));
        }
        answer.json()
    }

    /// Posts JSON values as one list, for these idempotency keys.
    pub(crate) async fn post_list(
        &self,
        media_type: &'static str,
        keys: &[Uuid],
        items: &[String],
    ) -> Result<Answer, Failure> {
        let Some(first) = keys.first() else { return Err(Failure::Retry(anyhow!("no delivery can be in a list"))) };
        let request = self.request(media_type, *first, format!("[{}]", items.join(",")), None);
        ProgramHealth::guard(self.program.health().map(Arc::as_ref), keys, request).await
    }

    /// Whether the delivery with this idempotency key may have hung the program, and so has to be posted alone.
    pub(crate) fn is_suspect(&self, key: Uuid) -> bool {
        self.program.health().is_some_and(|health| health.is_suspect(key))
    }

    /// Posts `body`, and once more if the program has closed the connection. A library commits nothing without its claim, so a
    /// second request is safe.
    async fn request(
        &self,
        media_type: &'static str,
        key: Uuid,
        body: String,
        trace: Option<TraceContext>,
    ) -> Result<Answer, Failure> {
        let connecting = if self.has_transaction { CONNECTION_WITHIN } else { Duration::ZERO };
        let deadline = Instant::now() + connecting + patience::limit(self.timeout);
        let post = |is_resend| Post { key, event: body.clone(), trace: trace.clone(), is_resend };
        let requests = async {
            let answer = self.program.ask(&self.path, media_type, post(false)).await;
            if ClosedConnection::ended(&answer) {
                self.program.ask(&self.path, media_type, post(true)).await
            } else {
                answer
            }
        };
        timeout_at(deadline, requests).await.map_err(|_| TimedOut(self.timeout))?
    }
}
