//! Tests that a reply subject grants a service no permission, and what the server itself publishes to one.

use super::*;

const FOREIGN: &str = "evt.payments.payment_processed.v1.0";

#[tokio::test]
async fn a_reply_subject_gives_a_service_no_right_to_publish() {
    let (nats, operator) = server(&declared()).await;
    deploy::apply(&operator, &declared()).await.unwrap();
    let orders = broker(&nats, "orders").await;
    let mut wakes = orders.client.subscribe("mesh.wake.orders").await.unwrap();
    for subject in [FOREIGN, "$JS.API.CONSUMER.DELETE.EVT.payments"] {
        orders.client.publish_with_reply("mesh.wake.orders", subject, "".into()).await.unwrap();
        wakes.next().await.unwrap();
        assert!(orders.request(subject, Vec::new()).await.unwrap_err().is_refused(), "{subject}");
    }
    assert_eq!(operator.api("STREAM.INFO.EVT", &json!({})).await.unwrap()["state"]["messages"], 0);
}

/// In a shared account, the server can be made to reply on any subject, but without an event's headers.
#[tokio::test]
async fn a_server_reply_on_an_event_subject_has_no_event_headers() {
    let (nats, operator) = server(&declared()).await;
    deploy::apply(&operator, &declared()).await.unwrap();
    let orders = client(&nats, "orders").await;
    orders.publish_with_reply("$JS.API.STREAM.INFO.EVT", FOREIGN, "".into()).await.unwrap();
    let last = json!({ "last_by_subj": FOREIGN });
    let stored =
        wait::until("the server's reply", PATIENCE, || operator.api("STREAM.MSG.GET.EVT", &last)).await.unwrap();
    assert_eq!(stored["message"]["hdrs"], Value::Null);
}
