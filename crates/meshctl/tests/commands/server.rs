//! Tests `meshctl streams` and the declared permissions against a real NATS server.

mod accounts;
mod declarations;
#[expect(dead_code, reason = "the system tests use the rest")]
mod fixtures;
mod misdirection;
mod replies;
mod retention;

use async_nats::jetstream::consumer::PullConsumer;
use client::broker::{Broker, RequestError};
use fixtures::{
    PATIENCE, applies, broker, client, declared, open_server, plan, publish_event, refuses, round_trip, server,
};
use futures_util::{FutureExt, StreamExt};
use project::nats::Declaration;
use project::permissions::OPERATOR;
use sagamesh_testkit::{Nats, NatsOptions, wait};
use serde_json::{Value, json};

#[tokio::test]
async fn apply_creates_the_declared_assets_and_diff_detects_drift() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    assert!(!plan(&operator, &declaration).await.is_empty());
    assert!(deploy::apply(&operator, &declaration).await.unwrap().applied);
    let after = plan(&operator, &declaration).await;
    assert!(after.is_empty(), "{after}");

    let mut drifted = declaration.consumers["payments"].clone();
    drifted.insert("max_deliver".into(), json!(3));
    let request = json!({ "stream_name": "EVT", "config": drifted, "action": "update" });
    operator.api("CONSUMER.CREATE.EVT.payments", &request).await.unwrap();
    let drift = plan(&operator, &declaration).await;
    let expected = "  max_deliver: 3 -> -1";
    assert!(drift.to_string().contains(expected), "{drift}");
    assert!(deploy::apply(&operator, &declaration).await.unwrap().applied);
    assert!(plan(&operator, &declaration).await.is_empty());
}

#[tokio::test]
async fn apply_changes_nothing_if_any_change_would_lose_events() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    let mut tighter = declaration.clone();
    tighter.stream.insert("max_age".into(), json!(1_000_000_000_u64));
    tighter.consumers.get_mut("orders").unwrap().insert("max_ack_pending".into(), json!(1));
    let applied = deploy::apply(&operator, &tighter).await.unwrap();
    assert!(!applied.applied);
    assert!(plan(&operator, &declaration).await.is_empty());
}

#[tokio::test]
async fn an_undeclared_consumer_is_reported_unless_ephemeral() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    for (name, config) in [
        ("reports", json!({ "name": "reports", "durable_name": "reports", "ack_policy": "explicit" })),
        ("reader", json!({ "name": "reader", "ack_policy": "none", "inactive_threshold": 60_000_000_000_u64 })),
    ] {
        let request = json!({ "stream_name": "EVT", "config": config, "action": "create" });
        operator.api(&format!("CONSUMER.CREATE.EVT.{name}"), &request).await.unwrap();
    }
    assert_eq!(deploy::apply(&operator, &declaration).await.unwrap().plan.unknown_consumers, ["reports"]);
    let after = plan(&operator, &declaration).await;
    assert_eq!(after.unknown_consumers, ["reports"]);
    assert!(!after.is_empty() && !after.changes_anything());
}

#[tokio::test]
async fn a_service_can_do_its_work_with_its_permissions() {
    let declaration = declared();
    let (nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    let stored = orders.jetstream.publish("evt.orders.order_created.v1.7", "{}".into()).await.unwrap();
    assert_eq!(stored.await.unwrap().sequence, 1);

    let payments = broker(&nats, "payments").await;
    payments.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    let looked_up = payments.api("STREAM.MSG.GET.EVT", &json!({ "seq": 1 })).await.unwrap();
    assert_eq!(looked_up["message"]["subject"], "evt.orders.order_created.v1.7");
    payments.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap();
    let stream = payments.jetstream.get_stream_no_info("EVT").await.unwrap();
    let consumer: PullConsumer = stream.get_consumer("payments").await.unwrap();
    let mut events = consumer.fetch().max_messages(1).messages().await.unwrap();
    let event = events.next().await.unwrap().unwrap();
    assert_eq!(event.subject.as_str(), "evt.orders.order_created.v1.7");
    event.double_ack().await.unwrap();
    let consumer = operator.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap();
    assert_eq!(consumer["ack_floor"]["stream_seq"], 1);
}

#[tokio::test]
async fn a_service_answers_control_requests_of_the_operator() {
    let (nats, operator) = server(&declared()).await;
    let orders = client(&nats, "orders").await;
    let mut requests = orders.subscribe("mesh.ctl.orders.status").await.unwrap();
    round_trip(&orders).await;
    let answering = tokio::spawn(async move {
        let request = requests.next().await.unwrap();
        orders.publish(request.reply.unwrap(), "ready".into()).await.unwrap();
        orders.flush().await.unwrap();
    });
    assert_eq!(operator.request("mesh.ctl.orders.status", Vec::new()).await.unwrap(), b"ready");
    answering.await.unwrap();
}

#[tokio::test]
async fn a_forbidden_subject_is_refused_and_named_in_the_error() {
    let (nats, operator) = server(&declared()).await;
    refuses(&operator, &broker(&nats, "payments").await).await;
}

#[tokio::test]
async fn the_operator_cannot_publish_events() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    for service in events::catalogue::names() {
        let event = format!("evt.{service}.anything.v1.7");
        let refused = operator.request(&event, b"{}".to_vec()).await.unwrap_err();
        assert!(matches!(refused, RequestError::Refused(_)), "{refused}");
    }
}

/// Sends the same requests as `nats stream backup` and `nats stream restore`.
#[tokio::test]
async fn the_operator_backs_the_stream_up_and_restores_it() {
    let declaration = declared();
    let (nats, operator) = server(&declaration).await;
    deploy::apply(&operator, &declaration).await.unwrap();
    publish_event(&broker(&nats, "orders").await, &operator, "evt.orders.order_created.v1.7").await;

    let inbox = operator.client.new_inbox();
    let mut chunks = operator.client.subscribe(inbox.clone()).await.unwrap();
    let backup = operator.api("STREAM.SNAPSHOT.EVT", &json!({ "deliver_subject": inbox })).await.unwrap();
    let mut kept = Vec::new();
    loop {
        let chunk = tokio::time::timeout(PATIENCE, chunks.next()).await.unwrap().unwrap();
        // An empty chunk marks the end.
        if chunk.payload.is_empty() {
            break;
        }
        // Flow control: the server waits for this reply when it is far ahead. The last chunk has no reply subject.
        if let Some(reply) = chunk.reply {
            operator.client.publish(reply, "".into()).await.unwrap();
        }
        kept.push(chunk.payload);
    }

    operator.api("STREAM.DELETE.EVT", &json!({})).await.unwrap();
    let restore = json!({ "config": backup["config"], "state": backup["state"] });
    let restore = operator.api("STREAM.RESTORE.EVT", &restore).await.unwrap();
    let subject = restore["deliver_subject"].as_str().unwrap();
    for chunk in kept {
        operator.request(subject, chunk.into()).await.unwrap();
    }
    operator.request(subject, Vec::new()).await.unwrap();
    let restored = operator.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    assert_eq!(restored["state"]["messages"], 1);
}

/// The operations stream republishes operational events on the heartbeat subject.
#[tokio::test]
async fn operational_events_are_republished_on_the_heartbeat_subject() {
    let (nats, operator) = server(&declared()).await;
    deploy::apply(&operator, &declared()).await.unwrap();
    let mut subscription = operator.client.subscribe("mesh.ops.orders").await.unwrap();
    round_trip(&operator.client).await;
    let event = json!({ "kind": "event", "service": "orders", "event": "RelayStalled" }).to_string();
    let orders = client(&nats, "orders").await;
    orders.publish("mesh.ops.orders.events", event.clone().into()).await.unwrap();
    round_trip(&orders).await;
    let message = tokio::time::timeout(PATIENCE, subscription.next()).await.unwrap().unwrap();
    assert_eq!(message.payload, event);
}

#[tokio::test]
async fn a_service_cannot_subscribe_to_another_services_replies() {
    let (nats, _operator) = server(&declared()).await;
    let payments = broker(&nats, "payments").await;
    let mut foreign_inbox = payments.client.subscribe("_INBOX_orders.>").await.unwrap();
    let mut events = payments.client.subscribe("evt.>").await.unwrap();
    round_trip(&payments.client).await;
    let orders = client(&nats, "orders").await;
    // The acknowledgement goes to the inbox of `orders`, which only `orders` may read.
    orders.publish("evt.orders.order_created.v1.7", "{}".into()).await.unwrap();
    round_trip(&orders).await;
    // Any message for `payments` would have arrived before this reply.
    round_trip(&payments.client).await;
    for subscription in [&mut foreign_inbox, &mut events] {
        let message = subscription.next().now_or_never().flatten();
        assert!(message.is_none(), "{message:?}");
    }
}
