//! Checks whether services share the NATS account of the streams, which they could then delete through reply subjects.

use std::collections::BTreeSet;

use client::broker::Broker;
use client::control;

use super::replies::{PING, Pong};
use super::{Check, Finding};

const NAME: &str = "accounts";

/// The server adds this header to a message that comes from another account.
const FROM_ANOTHER_ACCOUNT: &str = "Nats-Request-Info";

/// Returns `None` if no service runs or the ping fails.
pub(super) async fn check(broker: &Broker) -> Option<Check> {
    let mut replies = control::replies(broker, PING).await.ok().filter(|replies| !replies.is_empty())?;
    replies.retain(|reply| reply.headers.as_ref().is_none_or(|headers| headers.get(FROM_ANOTHER_ACCOUNT).is_none()));
    let pongs = replies.iter().filter_map(|reply| serde_json::from_slice::<Pong>(&reply.payload).ok());
    let sharing: BTreeSet<String> = pongs.map(|pong| pong.name).collect();
    if sharing.is_empty() {
        return Some(Check::ok(NAME, "no service is in the account of the streams"));
    }
    let names = Vec::from_iter(sharing).join(", ");
    let detail = format!("in the account of the streams, and able to delete them if compromised: {names}");
    let remedy = "follow \"Separate the accounts of a running mesh\" in docs/security.md";
    Some(Check::warning(Finding::AccountShared, NAME, detail, remedy))
}
