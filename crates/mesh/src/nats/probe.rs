//! Asks whether JetStream answers through a connection.
//!
//! A reply alone does not show that. A server that is cut off from its cluster replies with "no responders", with "temporarily
//! unavailable" or from its own copy of the stream. If it was the stream's leader, it claims to be for up to 20 more seconds.

use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::{Client, RequestErrorKind};
use bytes::Bytes;
use futures_util::StreamExt;
use protocol::nats::Api;
use serde_json::Value;
use tokio::time::timeout;

use super::{Broker, Connection, ROUND_TRIP_TIMEOUT, STREAM};

/// How often an unanswered probe is repeated. A late answer still counts.
const REPEAT_EVERY: Duration = Duration::from_secs(1);

/// How recently a leader must have heard from a follower. It sends each a heartbeat every second.
const FOLLOWER_SILENCE_MAX: Duration = Duration::from_secs(3);

impl Broker {
    /// Whether JetStream answers within two seconds. `connection_state()` would not tell: it stays `Connected` when the
    /// connection task is dead. Nor would `Client::flush`, which returns once the socket has the bytes.
    pub(crate) async fn is_alive(&self) -> bool {
        self.events.is_connected() && timeout(ROUND_TRIP_TIMEOUT, self.answered()).await.is_ok()
    }

    /// Waits until the client is connected and JetStream answers through it.
    pub(super) async fn answered(&self) {
        self.events.connected().await;
        let Connection { client, api, .. } = self.connection();
        let subject = subject(&api);
        // A service that neither publishes nor consumes may lack the permission. Rely on the client's pings instead of being
        // refused every time.
        tokio::select! {
            biased;
            _ = self.events.refused(0, &subject) => {}
            () = answered(&client, &api) => return,
        }
        if client.flush().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn subject(api: &Api) -> String {
    api.route(format!("$JS.API.STREAM.INFO.{STREAM}"))
}

/// Waits until JetStream answers through `client`, which is never if the client has closed.
pub(super) async fn answered(client: &Client, api: &Api) {
    // Unlike a request, a subscription receives the leader's reply also if another server's arrives first.
    let inbox = client.new_inbox();
    if let Ok(replies) = client.subscribe(inbox.clone()).await {
        let mut answers = replies.filter(|reply| std::future::ready(is_answer(&reply.payload)));
        while client.publish_with_reply(subject(api), inbox.clone(), Bytes::new()).await.is_ok() {
            match timeout(REPEAT_EVERY, answers.next()).await {
                Ok(Some(_)) => return,
                Ok(None) => break,
                Err(_) => {}
            }
        }
    }
    std::future::pending::<()>().await;
}

/// Whether a reply to `STREAM.INFO` is a refusal, or comes from a leader that is in touch with a majority of the replicas.
fn is_answer(reply: &[u8]) -> bool {
    // "No responders" has no body.
    let Ok(info) = serde_json::from_slice::<Value>(reply) else { return false };
    if let Some(code) = info["error"]["err_code"].as_u64() {
        return ErrorCode(code) != ErrorCode::CLUSTER_NOT_AVAILABLE;
    }
    let is_in_touch = |follower: &&Value| {
        // The server reports no silence for a follower that has never answered.
        follower["active"].as_u64().is_some_and(|nanos| nanos > 0 && Duration::from_nanos(nanos) < FOLLOWER_SILENCE_MAX)
    };
    let needed = info["config"]["num_replicas"].as_u64().unwrap_or(1) / 2;
    let followers = info["cluster"]["replicas"].as_array().into_iter().flatten().filter(is_in_touch).count();
    needed == 0 || (info["cluster"]["leader"].is_string() && followers as u64 >= needed)
}

/// Whether the server responds within two seconds, which proves that it has read everything sent before.
///
/// The client exposes no ping, so this requests the stream info. Any response counts, including an error or "no responders".
pub(crate) async fn round_trip(client: &Client, api: &Api) -> bool {
    match timeout(ROUND_TRIP_TIMEOUT, client.request(subject(api), Bytes::new())).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == RequestErrorKind::NoResponders,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_refusal_or_a_leader_with_a_majority_is_an_answer() {
        let stream = |replicas: u64, leader: Option<&str>, silent_millis: &[u64]| {
            let followers: Vec<_> =
                silent_millis.iter().map(|millis| json!({ "active": millis * 1_000_000 })).collect();
            json!({ "config": { "num_replicas": replicas }, "cluster": { "leader": leader, "replicas": followers } })
        };
        for (reply, expected) in [
            (json!({ "config": { "num_replicas": 1 } }), true),
            (stream(3, Some("a"), &[900, 60_000]), true),
            (stream(3, Some("a"), &[4_000, 0]), false),
            (stream(3, None, &[900, 900]), false),
            (stream(5, Some("a"), &[900, 4_000, 4_000, 4_000]), false),
            (json!({ "error": { "code": 404, "err_code": 10_059, "description": "stream not found" } }), true),
            (json!({ "error": { "code": 503, "err_code": 10_008, "description": "temporarily unavailable" } }), false),
        ] {
            assert_eq!(is_answer(reply.to_string().as_bytes()), expected, "{reply}");
        }
        assert!(!is_answer(b""), "no responders");
    }
}
