//! Checks whether a service may publish to any reply subject (`allow_responses`). If so, it can publish as any other service,
//! by sending itself a request with that reply subject.

use std::collections::BTreeSet;

use cli_base::clock;
use client::broker::Broker;
use client::control;
use futures_util::{FutureExt, StreamExt};
use serde::Deserialize;

use super::{Check, Finding};

const NAME: &str = "replies";
pub(super) const PING: &str = "$SRV.PING";

/// The answer to [`PING`].
#[derive(Debug, Deserialize)]
pub(super) struct Pong {
    pub(super) name: String,
}

/// Pings all services with a reply subject that is not an inbox. Returns `None` if no service runs or the ping fails.
pub(super) async fn check(broker: &Broker) -> Option<Check> {
    let subject = format!("{}.{}", protocol::nats::REPLY_PROBE, clock::draw_id().simple());
    let mut replies = broker.client.subscribe(subject.clone()).await.ok()?;
    broker.client.publish_with_reply(PING, subject, "".into()).await.ok()?;
    // A service answers in order, so once it has answered this ping, its reply to the first has arrived or was denied.
    let running: Vec<Pong> = control::ask_everybody(broker, PING).await.ok()?;
    let mut unconfined = BTreeSet::new();
    while let Some(Some(reply)) = tokio::task::unconstrained(replies.next()).now_or_never() {
        unconfined.extend(serde_json::from_slice::<Pong>(&reply.payload).map(|pong| pong.name));
    }
    if unconfined.is_empty() {
        return (!running.is_empty()).then(|| Check::ok(NAME, "services may reply to inboxes only"));
    }
    let names = Vec::from_iter(unconfined).join(", ");
    let remedy = "give the NATS users what `meshctl nats permissions` prints, without allow_responses";
    let detail = format!("{names} may reply to any subject, and so publish as another service");
    Some(Check::warning(Finding::RepliesUnconfined, NAME, detail, remedy))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use async_nats::service::ServiceExt;
    use sagamesh_testkit::{Nats, NatsOptions, NatsUser, wait};

    use super::*;
    use crate::commands::doctor::State;
    use client::target::{NatsTls, Target};
    use project::permissions::OPERATOR;

    #[tokio::test]
    async fn a_service_with_allow_responses_is_named() {
        let service = |name: &str| NatsUser::new(name).subscribe(["$SRV.>", "_INBOX.>"]).publish(["_INBOX_operator.>"]);
        let operator = NatsUser::new(OPERATOR).publish(["$SRV.>"]).subscribe([">"]);
        let users = [operator, service("confined"), service("legacy").allow_responses()];
        let nats = Nats::start(NatsOptions::new().users(users)).await.unwrap();
        let credentials = Some(nats.creds_file(OPERATOR).unwrap().to_owned());
        let target =
            Target { nats_url: nats.url(), credentials, tls: NatsTls::default(), dev: None, origin: String::new() };
        let broker = Broker::connect(&target, OPERATOR).await.unwrap();
        assert_eq!(check(&broker).await, None);
        let mut running = Vec::new();
        for (name, state, detail) in [("confined", State::Ok, "services may"), ("legacy", State::Warning, "legacy may")]
        {
            let client = nats.connect(name).await.unwrap();
            running.push(client.service_builder().start(name, "1.0.0").await.unwrap());
            // Acts as a flush: the server reports "no responders" only after it has registered the subscriptions.
            client.request("_INBOX_operator.nobody", "".into()).await.unwrap_err();
            // A check finds only the services that answer soon.
            let found = wait::until("the service to be found", Duration::from_secs(60), || async {
                let found = check(&broker).await.ok_or_else(|| "no service".to_owned())?;
                if found.state == state { Ok(found) } else { Err(found.to_string()) }
            });
            let found = found.await.unwrap();
            assert!(found.detail.starts_with(detail), "{found}");
        }
    }
}
