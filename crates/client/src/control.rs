//! Calls the control endpoints of running services, `mesh.ctl.<service>.<endpoint>`.

use std::time::Duration;

use async_nats::{Message, StatusCode};
use futures_util::StreamExt;
use protocol::endpoint::Endpoint;
use protocol::status::StatusReply;
use protocol::{Reply, Request, View};
use sagamesh::patience;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use crate::broker::{ANSWER_WITHIN, Broker, RequestError, service_error};

/// How long to wait after a reply for the replies of other replicas.
const STRAGGLERS_WITHIN: Duration = Duration::from_millis(300);

/// The subject of a service's endpoint.
pub fn subject(service: &str, endpoint: &str) -> String {
    format!("mesh.ctl.{service}.{endpoint}")
}

/// Sends a request to any one replica.
///
/// # Errors
/// See [`RequestError`].
pub async fn ask<R: Request>(broker: &Broker, service: &str, request: &R) -> Result<R::Reply, RequestError> {
    ask_at(broker, &request.endpoint().subject(service), &json!(request)).await
}

/// Like [`ask`], and reads the reply as a `V`.
pub async fn ask_as<V: View>(
    broker: &Broker,
    service: &str,
    request: &impl Request<Reply = V::Of>,
) -> Result<V, RequestError> {
    ask_at(broker, &request.endpoint().subject(service), &json!(request)).await
}

/// Sends JSON to any one responder on a subject.
pub async fn ask_at<A: DeserializeOwned>(broker: &Broker, subject: &str, body: &Value) -> Result<A, RequestError> {
    read(subject, &broker.request(subject, body.to_string().into_bytes()).await?)
}

/// The status of every replica. The result is empty when none replies.
///
/// # Errors
/// When the request cannot be sent, or a reply cannot be parsed.
pub async fn statuses(broker: &Broker, service: &str) -> Result<Vec<Reply<StatusReply>>, RequestError> {
    ask_everybody(broker, &Endpoint::Status.subject(service)).await
}

/// Collects the replies of every responder on a subject. The result is empty when none replies.
///
/// # Errors
/// As [`statuses`].
pub async fn ask_everybody<A: DeserializeOwned>(broker: &Broker, subject: &str) -> Result<Vec<A>, RequestError> {
    replies(broker, subject).await?.iter().map(|reply| read(subject, &reply.payload)).collect()
}

/// Like [`ask_everybody`], with the replies as they were received.
pub async fn replies(broker: &Broker, subject: &str) -> Result<Vec<Message>, RequestError> {
    let lost = |why: String| RequestError::NoAnswer { subject: subject.to_owned(), why };
    let inbox = broker.client.new_inbox();
    let mut replies = broker.client.subscribe(inbox.clone()).await.map_err(|error| lost(error.to_string()))?;
    let asked = broker.client.publish_with_reply(subject.to_owned(), inbox, "".into()).await;
    asked.map_err(|error| lost(error.to_string()))?;
    let mut answers = Vec::new();
    let mut deadline = Instant::now() + patience::limit(ANSWER_WITHIN);
    while let Ok(Some(message)) = timeout_at(deadline, replies.next()).await {
        if message.status == Some(StatusCode::NO_RESPONDERS) {
            break;
        }
        if let Some(error) = service_error(&message) {
            return Err(error);
        }
        answers.push(message);
        deadline = Instant::now() + STRAGGLERS_WITHIN;
    }
    Ok(answers)
}

fn read<A: DeserializeOwned>(subject: &str, answer: &[u8]) -> Result<A, RequestError> {
    // A reply to `dead.show` has the key `build` twice, which only a `Value` accepts. It keeps the dead letter's.
    serde_json::from_slice::<Value>(answer)
        .and_then(serde_json::from_value)
        .map_err(|error| RequestError::Unreadable { subject: subject.to_owned(), why: error.to_string() })
}
