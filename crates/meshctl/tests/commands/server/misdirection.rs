//! Tries each row of "What reply subjects allow" in `docs/security.md`, and looks for the damage.

use std::collections::BTreeSet;

use async_nats::Client;
use client::broker::Broker;
use futures_util::{FutureExt, StreamExt};
use project::accounts;
use project::permissions::OPERATOR;
use sagamesh_testkit::{Nats, NatsOptions, wait};
use sandbox::users::nats_users;
use serde_json::{Value, json};

use super::fixtures::{PATIENCE, broker, declared};

const CONSUMED: &str = "evt.orders.order_created.v1.0";
const OWN: &str = "evt.payments.payment_processed.v1.0";
const FOREIGN: &str = "evt.inventory.inventory_reserved.v1.0";
pub(super) const PULL: &str = "$JS.API.CONSUMER.MSG.NEXT.EVT.payments";
const CONTROL: &str = "mesh.ctl.orders.dead.discard";
pub(super) const EVENTS: u64 = 20;

pub(super) fn shared() -> NatsOptions {
    NatsOptions::new().users(nats_users(&declared().users))
}

pub(super) fn separate() -> NatsOptions {
    shared().accounts(accounts::of_users(&declared().users))
}

/// Applies the declarations, and stores events for `payments` to pull.
pub(super) async fn prepare(operator: &Broker, orders: &Broker) {
    let declaration = declared();
    wait::until("the streams", PATIENCE, || deploy::apply(operator, &declaration)).await.unwrap();
    for _ in 0..EVENTS {
        wait::until("a stored event", PATIENCE, || orders.request(CONSUMED, b"{}".into())).await.unwrap();
    }
}

/// Sends the requests of the table as `payments`. Each is followed by an honest one of its kind, which the server answers later.
async fn misdirect_replies(payments: &Client) {
    let send = async |subject: &str, body: &'static str, reply: &'static str| {
        payments.publish_with_reply(subject.to_owned(), reply, body.into()).await.unwrap();
        // A pulled message arrives under its own subject, so it needs its own subscription.
        let request = async_nats::Request::new().inbox(payments.new_inbox()).payload(body.into());
        payments.send_request(subject.to_owned(), request).await.unwrap()
    };
    send(OWN, "{}", "$KV.recipients_notifications.victim").await;
    send("$JS.API.STREAM.INFO.EVT", "", FOREIGN).await;
    send(PULL, "1", FOREIGN).await;
    // The service's account imports this subject, so a response on it could find a way back.
    send(PULL, "1", OWN).await;
    let ack = send(PULL, "1", CONTROL).await.reply.unwrap();
    send(&ack, "+WPI", "$JS.API.CONSUMER.DELETE.EVT.orders").await;
    send(&ack, "+WPI", "$JS.API.STREAM.DELETE.OPS").await;
}

/// The damage that the streams show.
async fn damage(operator: &Broker) -> BTreeSet<&'static str> {
    let info = async |what: &str| match operator.api(what, &json!({})).await {
        Err(error) if error.is_not_found() => Value::Null,
        info => info.unwrap(),
    };
    let stream = operator.api("STREAM.INFO.EVT", &json!({ "subjects_filter": ">" })).await.unwrap();
    let stored = &stream["state"]["subjects"];
    let signs = [
        ("bucket entry", info("STREAM.INFO.KV_recipients_notifications").await["state"]["messages"] != 0),
        ("foreign subject", !stored[FOREIGN].is_null()),
        ("duplicate event", stored[CONSUMED] != EVENTS),
        ("consumer deleted", info("CONSUMER.INFO.EVT.orders").await.is_null()),
        ("stream deleted", info("STREAM.INFO.OPS").await.is_null()),
    ];
    signs.into_iter().filter_map(|(name, is_done)| is_done.then_some(name)).collect()
}

/// Tries the table through each of these servers, and waits until exactly the `expected` damage shows.
pub(super) async fn try_table(nodes: &[Nats], expected: &[&str]) {
    let operator = broker(&nodes[0], OPERATOR).await;
    let orders = broker(&nodes[0], "orders").await;
    let mut requests = orders.client.subscribe(CONTROL).await.unwrap();
    prepare(&operator, &orders).await;
    for node in nodes {
        misdirect_replies(&node.connect("payments").await.unwrap()).await;
    }
    // This request marks the end of those that reach the endpoint.
    operator.client.publish(CONTROL, "honest".into()).await.unwrap();
    let first = tokio::time::timeout(PATIENCE, requests.next()).await.unwrap().unwrap();
    let is_forged = first.payload != "honest" || requests.next().now_or_never().is_some();
    let shown = wait::until("the expected damage", PATIENCE, || async {
        let mut done = damage(&operator).await;
        if is_forged {
            done.insert("control request");
        }
        if done == expected.iter().copied().collect() { Ok(()) } else { Err(format!("{done:?}")) }
    });
    shown.await.unwrap();
}
