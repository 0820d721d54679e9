//! Reply subjects: what a service may publish to them, and what the server does on its behalf.

use super::*;

const FOREIGN: &str = "evt.payments.payment_processed.v1.0";

#[tokio::test]
async fn a_reply_subject_gives_a_service_no_right_to_publish() {
    let (nats, operator) = server(&declared()).await;
    streams::apply(&operator, &declared()).await.unwrap();
    let orders = broker(&nats, "orders").await;
    let mut wakes = orders.client.subscribe("mesh.wake.orders").await.unwrap();
    for subject in [FOREIGN, "$JS.API.CONSUMER.DELETE.EVT.payments"] {
        orders.client.publish_with_reply("mesh.wake.orders", subject, "".into()).await.unwrap();
        wakes.next().await.unwrap();
        assert!(orders.request(subject, Vec::new()).await.unwrap_err().is_refused(), "{subject}");
    }
    assert_eq!(operator.api("STREAM.INFO.EVT", &json!({})).await.unwrap()["state"]["messages"], 0);
}

/// The limit that `docs/security.md` describes: the server's own answer goes anywhere, and has none of an event's headers.
#[tokio::test]
async fn what_the_server_replies_under_anothers_subject_is_no_event() {
    let (nats, operator) = server(&declared()).await;
    streams::apply(&operator, &declared()).await.unwrap();
    let orders = client(&nats, "orders").await;
    orders.publish_with_reply("$JS.API.STREAM.INFO.EVT", FOREIGN, "".into()).await.unwrap();
    let last = json!({ "last_by_subj": FOREIGN });
    let stored = wait::until("the server's reply", ANSWER, || operator.api("STREAM.MSG.GET.EVT", &last)).await.unwrap();
    assert_eq!(stored["message"]["hdrs"], Value::Null);
}
