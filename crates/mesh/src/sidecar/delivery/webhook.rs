//! The requests to a program without a library. With [`Mode::Reply`] each is an outside call whose result is published.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use envelope::{EventType, FlowContext};
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use uuid::Uuid;

use super::event::{Claiming, RemoteEvent};
use super::reply::{self, StoredEvent};
use crate::delivery::calling::stored_result;
use crate::delivery::registry::{Prepared, PreparedCall, Registry, RemoteClaim, Runs, Sending};
use crate::handler::call::Call;
use crate::handler::failure::Failure;
use crate::handler::kind::{HandlerKind, Mode};
use crate::handler::subscriber::Handled;
use crate::handler::tx::Tx;
use crate::handler::tx::untyped::UntypedEvent;
use crate::sidecar::handler::health::{ProgramHealth, TimedOut};
use crate::sidecar::handler::{ClosedConnection, Post, RemoteSubscriber, ReplyEvent};

/// The most different warnings about one subscriber's replies. They quote names that the program chooses.
const WARNINGS_MAX: usize = 32;

/// The error of a program that claims its deliveries, and answers with events of these types. They could be published only after
/// its commit, and a crash in between would lose them.
#[derive(Debug, thiserror::Error)]
#[error(
    "the answer to a claimed delivery has events, which are not published ({0:.300}): call `mesh.publish` in the transaction \
     that claims, or set `mode = \"reply\"`"
)]
pub(crate) struct EventsInReply(String);

struct Webhook {
    subscriber: Arc<RemoteSubscriber>,
    /// The warnings about its replies that have been logged.
    warned: Mutex<BTreeSet<String>>,
}

/// One attempt at a delivery.
struct Request {
    webhook: Arc<Webhook>,
    event: RemoteEvent,
    /// The end of the timeout, which a resend shares with the first request.
    deadline: OnceLock<Instant>,
}

struct Replying {
    request: Request,
    result: Option<String>,
}

impl Registry {
    pub(crate) fn add_remote(&mut self, subscriber: RemoteSubscriber) {
        let subscriber = Arc::new(subscriber);
        let webhook = Arc::new(Webhook { subscriber: Arc::clone(&subscriber), warned: Mutex::default() });
        self.push_remote(subscriber, None, move |event| {
            let request = Request { webhook: Arc::clone(&webhook), event, deadline: OnceLock::new() };
            if webhook.replies() {
                Box::new(Replying { request, result: None })
            } else {
                Box::new(Claiming(Arc::new(request)))
            }
        });
    }
}

impl Webhook {
    fn replies(&self) -> bool {
        self.subscriber.kind == HandlerKind::Webhook(Mode::Reply)
    }

    /// The part of a reply that is published. The log names the rest.
    fn published(&self, mut replied: Vec<ReplyEvent>) -> Result<Vec<StoredEvent>, Failure> {
        if self.subscriber.publishes.is_empty() || !self.replies() {
            // What remains is rejected as undeclared, so that it can be redriven once it is in `publishes`.
            replied.retain(|reply| self.is_new_event(&reply.event.event_type));
        }
        if !replied.is_empty() && !self.replies() {
            let types = Vec::from_iter(replied.into_iter().map(|reply| reply.event.event_type));
            return Err(Failure::Reject(EventsInReply(types.join(", ")).into()));
        }
        for name in replied.iter().flat_map(reply::unpublished) {
            self.warn_once(&format!("the attribute `{:.40}`", name.escape_debug().to_string()));
        }
        Ok(replied.into_iter().map(StoredEvent::from).collect())
    }

    /// Whether a reply's `type` is meant for the mesh. Another system's JSON may have such a field too, or echo the request.
    fn is_new_event(&self, name: &str) -> bool {
        let consumed = self.subscriber.event.qualified_name();
        name.parse::<EventType>().is_ok_and(|event_type| event_type.qualified_name() != consumed)
    }

    fn warn_once(&self, part: &str) {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.len() < WARNINGS_MAX && warned.insert(part.to_owned()) {
            tracing::warn!(subscriber = self.subscriber.name, part, "a part of the program's reply is not published");
        }
    }
}

impl Request {
    async fn send(&self, key: Uuid, ticket: Option<&str>, is_resend: bool) -> Result<Vec<StoredEvent>, Failure> {
        let RemoteSubscriber { transport, options, .. } = self.subscriber();
        let timeout = options.policy.timeout;
        let event = self.event.encode(ticket)?;
        let trace = self.event.trace();
        let request = async {
            let deadline = *self.deadline.get_or_init(|| Instant::now() + timeout);
            let posted = transport.post(Post { key, event, trace, is_resend });
            tokio::time::timeout_at(deadline, posted).await.map_err(|_| TimedOut(timeout))?
        };
        let replied = ProgramHealth::guard(transport.health().map(Arc::as_ref), &[key], request).await?;
        self.webhook.published(replied)
    }

    fn validated(&self, replied: &[StoredEvent]) -> Result<Vec<(UntypedEvent, FlowContext)>, Failure> {
        reply::validated(replied, &self.event.metadata, &self.subscriber().publishes)
    }
}

impl RemoteClaim for Request {
    fn subscriber(&self) -> &RemoteSubscriber {
        &self.webhook.subscriber
    }

    fn post<'a>(&'a self, key: Uuid, ticket: &'a str, sending: Sending) -> BoxFuture<'a, Result<Duration, Failure>> {
        Box::pin(async move { self.send(key, Some(ticket), sending == Sending::Resend).await.map(|_| Duration::ZERO) })
    }

    fn cloud_event(&self, ticket: &str) -> serde_json::Result<String> {
        self.event.encode(Some(ticket))
    }
}

impl PreparedCall for Replying {
    fn call(&mut self, call: Call) -> BoxFuture<'_, Result<String, Failure>> {
        Box::pin(async move {
            let mut replied = self.request.send(call.key, None, false).await;
            if ClosedConnection::ended(&replied) {
                replied = self.request.send(call.key, None, true).await;
            }
            let replied = replied?;
            // A stored reply is final, so an invalid one would outlive the program's fix.
            self.request.validated(&replied)?;
            Ok(serde_json::to_string(&replied)?)
        })
    }

    fn has_recording_handler(&self) -> bool {
        false
    }

    fn answer(&mut self, result: String) {
        self.result = Some(result);
    }

    fn is_sandboxed(&self) -> bool {
        self.request.subscriber().is_sandboxed
    }
}

impl Prepared for Replying {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            let replied: Vec<StoredEvent> = stored_result(self.result.as_deref())?;
            for (event, context) in self.request.validated(&replied)? {
                tx.replace_context(context);
                tx.publish_untyped(event)?;
            }
            Ok(Handled::Effect)
        })
    }

    fn runs(&mut self) -> Runs<'_> {
        Runs::AfterCall(self)
    }
}
