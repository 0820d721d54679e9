//! A NATS server with the shop's users, and clients of it.

use std::path::Path;
use std::time::Duration;

use async_nats::{Client, ConnectOptions};
use client::broker::{Broker, RequestError};
use client::target::{NatsTls, Target};
use deploy::Plan;
use project::nats::Declaration;
use project::permissions::OPERATOR;
use sagamesh_testkit::{Nats, NatsOptions};
use sandbox::users::nats_users;
use serde_json::json;

/// The timeout of every wait; only a failing test reaches it.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

pub(super) fn declared() -> Declaration {
    Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap()
}

pub(super) async fn server(declaration: &Declaration) -> (Nats, Broker) {
    let nats = Nats::start(NatsOptions::new().users(nats_users(&declaration.users))).await.unwrap();
    let broker = broker(&nats, OPERATOR).await;
    (nats, broker)
}

pub(super) async fn broker(nats: &Nats, user: &str) -> Broker {
    connect(nats, nats.creds_file(user).unwrap(), user).await
}

pub(super) async fn connect(nats: &Nats, seed: &Path, user: &str) -> Broker {
    Broker::connect(&target(nats, seed), user).await.unwrap()
}

pub(super) fn target(nats: &Nats, seed: &Path) -> Target {
    Target {
        nats_url: nats.url(),
        credentials: Some(seed.to_owned()),
        tls: NatsTls::default(),
        dev: None,
        origin: "the test".to_owned(),
    }
}

pub(super) async fn plan(broker: &Broker, declaration: &Declaration) -> Plan {
    deploy::plan(broker, declaration).await.unwrap()
}

/// Publishes an event as `orders`, and returns the time at which it was stored.
pub(super) async fn publish_event(orders: &Broker, operator: &Broker, subject: &'static str) -> String {
    let stored = orders.jetstream.publish(subject, "{}".into()).await.unwrap().await.unwrap();
    let stored = operator.api("STREAM.MSG.GET.EVT", &json!({ "seq": stored.sequence })).await.unwrap();
    stored["message"]["time"].as_str().unwrap().to_owned()
}

pub(super) async fn pending(operator: &Broker, durable: &str) -> u64 {
    let info = operator.api(&format!("CONSUMER.INFO.EVT.{durable}"), &json!({})).await.unwrap();
    info["num_pending"].as_u64().unwrap()
}

/// Checks that `payments` is refused everything that only other users may do.
pub(super) async fn refuses(operator: &Broker, payments: &Broker) {
    deploy::apply(operator, &declared()).await.unwrap();
    let own = json!({ "name": "all", "durable_name": "all", "ack_policy": "explicit" });
    let attempts = [
        ("evt.orders.order_confirmed.v1.7", "{}".to_owned()),
        ("$JS.API.CONSUMER.CREATE.EVT.all", json!({ "stream_name": "EVT", "config": own }).to_string()),
        ("$JS.API.CONSUMER.CREATE.EVT.payments", json!({ "stream_name": "EVT", "config": own }).to_string()),
        ("$JS.API.CONSUMER.INFO.EVT.orders", String::new()),
        ("$JS.API.CONSUMER.MSG.NEXT.EVT.orders", "1".to_owned()),
        ("$JS.API.CONSUMER.DELETE.EVT.payments", String::new()),
        ("$JS.API.STREAM.MSG.DELETE.EVT", json!({ "seq": 1 }).to_string()),
        ("$JS.API.STREAM.PURGE.EVT", String::new()),
        ("$JS.API.DIRECT.GET.EVT", json!({ "seq": 1 }).to_string()),
        ("$JS.ACK.EVT.orders.1.1.1.1.0", String::new()),
        ("mesh.ctl.orders.redrive", String::new()),
        ("mesh.ctl.orders.act.apply", String::new()),
        ("mesh.ctl.payments.act.apply", String::new()),
    ];
    for (subject, body) in attempts {
        let refused = payments.request(subject, body.into_bytes()).await.unwrap_err();
        assert!(matches!(&refused, RequestError::Refused(text) if text.contains(subject)), "{subject}: {refused}");
    }
    let stored = operator.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    assert_eq!(stored["state"]["last_seq"], 0);
}

pub(super) async fn client(nats: &Nats, user: &str) -> Client {
    let seed = std::fs::read_to_string(nats.creds_file(user).unwrap()).unwrap();
    let options = ConnectOptions::with_nkey(seed.trim().to_owned());
    let options = options.custom_inbox_prefix(format!("_INBOX_{user}")).request_timeout(Some(PATIENCE));
    options.connect(nats.url()).await.unwrap()
}

/// Returns once the server has processed everything that the client sent before.
pub(super) async fn round_trip(client: &Client) {
    client.request("$JS.API.STREAM.INFO.EVT", "".into()).await.unwrap();
}

pub(super) async fn applies(operator: &Broker, declaration: &Declaration) {
    let applied = deploy::apply(operator, declaration).await.unwrap();
    assert!(applied.applied, "{applied}");
    let after = plan(operator, declaration).await;
    assert!(after.is_empty(), "{after}");
}

pub(super) async fn open_server(options: NatsOptions) -> (Nats, Broker) {
    let nats = Nats::start(options).await.unwrap();
    let target = Target { credentials: None, ..target(&nats, Path::new("")) };
    let broker = Broker::connect(&target, OPERATOR).await.unwrap();
    (nats, broker)
}
