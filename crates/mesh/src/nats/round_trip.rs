//! A round trip to the server. `Client::flush` is none: it returns when the socket has taken the bytes, also those for a server
//! that is frozen.

use async_nats::{Client, RequestErrorKind};
use nats_rules::Api;

use super::{Broker, Connection, PATIENCE, STREAM};

impl Broker {
    /// Whether a round trip to the server succeeds within two seconds. `connection_state()` would not tell: it stays
    /// `Connected` when the connection task is dead.
    pub(crate) async fn is_alive(&self) -> bool {
        let Connection { client, api, .. } = self.connection();
        let question = question(&api);
        if !self.events.is_connected() {
            return false;
        }
        // A service that neither publishes nor consumes may not ask. It is left to the client's pings, not refused every time.
        if self.events.refusal(0, &question).is_some() {
            return matches!(tokio::time::timeout(PATIENCE, client.flush()).await, Ok(Ok(())));
        }
        tokio::select! {
            has_answered = answers(&client, &api) => has_answered,
            _ = self.events.refused(0, &question) => true,
        }
    }
}

fn question(api: &Api) -> String {
    api.route(format!("$JS.API.STREAM.INFO.{STREAM}"))
}

/// Whether the server answers within two seconds, and so has read everything that the client was given before.
///
/// The client has no ping of its own to offer, so this asks about the stream. Any answer will do, also an error or
/// that nobody listens.
pub(crate) async fn answers(client: &Client, api: &Api) -> bool {
    let asked = client.request(question(api), "".into());
    match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == RequestErrorKind::NoResponders,
        Err(_) => false,
    }
}
