//! Tests `doctor`, `flows list` and `flows stuck` against a running service that has dead letters.

use events::PaymentDeclined;
use rig::until_printed;
use sagamesh::clock::{Clock, System};
use sagamesh::config::Config;
use sagamesh::testing::{Running, message, migrate};
use sagamesh::{Failure, Handled, PublishError, Received, Subscriber, Tx};

use super::*;

/// A subscriber that fails like a delivery whose key is held.
struct MeetHeldKey;

impl Subscriber for MeetHeldKey {
    type Event = PaymentDeclined;
    const NAME: &'static str = "meet-held-key";

    async fn handle(&self, _: &mut Tx, received: Received<PaymentDeclined>) -> Result<Handled, Failure> {
        Err(PublishError::Held { key: received.metadata.key }.into())
    }
}

pub(super) async fn place(running: &Running) -> Uuid {
    let lines = json!([{ "sku": "pot", "quantity": 1, "unit_price": 1999 }]);
    let draft = json!({ "customer_id": Uuid::from_u128(1), "currency": "EUR", "lines": lines });
    let reply = reqwest::Client::new().post(format!("http://{}/orders", running.address())).json(&draft).send().await;
    let order: Value = reply.unwrap().json().await.unwrap();
    order["order_id"].as_str().unwrap().parse().unwrap()
}

/// Publishes that the order's payment was declined, with another body if one is given.
pub(super) async fn decline(nats: &Nats, order_id: Uuid, body: Option<&str>) {
    let declined = json!({
        "order_id": order_id, "customer_id": Uuid::from_u128(1), "amount": { "minor": 1999, "scale": 2, "currency": "EUR" },
        "reason": "insufficient_funds",
    });
    let declined: PaymentDeclined = serde_json::from_value(declined).unwrap();
    let raw = message(&declined, System.draw_id()).unwrap();
    let mut headers = HeaderMap::new();
    raw.headers.into_iter().for_each(|(name, value)| headers.insert(name, value));
    let stream = jetstream::new(nats.admin().await.unwrap());
    let body = body.map_or(raw.body, Vec::from);
    stream.publish_with_headers(raw.subject, headers, body.into()).await.unwrap().await.unwrap();
}

/// Waits until `doctor`'s dead-letter check starts with `detail`, and returns its state and remedy.
async fn until_reported(caller: &Caller, detail: &str) -> (String, String) {
    let reported = wait::until(detail, PATIENCE, || async {
        let (_, findings) = caller.run(&["doctor"]).await;
        let checks = findings["checks"].as_array().cloned().unwrap_or_default();
        let check = checks.into_iter().find(|check| check["name"] == "dead letters of orders").unwrap_or_default();
        let text = |field: &str| check[field].as_str().unwrap_or_default().to_owned();
        if text("detail").starts_with(detail) { Ok((text("state"), text("remedy"))) } else { Err(findings.to_string()) }
    });
    reported.await.unwrap()
}

#[tokio::test]
async fn doctor_and_flows_list_show_dead_letters_and_diverged_ones_fail_doctor() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    let caller = Caller { url: nats.url(), creds: None };
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let service = || orders::service(orders::Settings::default()).subscribe(MeetHeldKey);
    let database = sagamesh_testkit::database("orders", |url: String| async move { migrate(&service(), &url).await })
        .await
        .unwrap();
    let mut config = Config::new(database.url().parse().unwrap(), nats.url());
    config.process.listen = ([127, 0, 0, 1], 0).into();
    let running = Running::start(service(), config).await.unwrap();
    let unreadable = place(&running).await;
    let healthy = place(&running).await;
    assert_eq!(until_reported(&caller, "none").await.0, "ok");

    // Both subscribers park it.
    decline(&nats, unreadable, Some("{}")).await;
    let (state, remedy) = until_reported(&caller, "2 parked (bad_body)").await;
    assert!(state == "warning" && remedy.contains("`meshctl dead list --service orders`"), "{state}: {remedy}");
    let counted = wait::until("the count of each flow", PATIENCE, || async {
        let (_, listed) = caller.run(&["flows", "list"]).await;
        let counted = |id: Uuid| {
            let flow = listed["flows"].as_array().unwrap().iter().find(|flow| flow["flow_id"] == json!(id));
            flow.unwrap()["dead_letters"].clone()
        };
        if (counted(unreadable), counted(healthy)) == (json!(2), json!(0)) { Ok(()) } else { Err(listed) }
    });
    counted.await.unwrap();
    let (_, text) = until_printed(|| caller.command(&["flows", "list"]), ", 2 dead letters").await;
    let line = text.lines().find(|line| line.contains(&unreadable.to_string())).unwrap();
    assert!(line.contains(", 2 dead letters"), "{text}");
    assert!(text.contains("payments could not be counted"), "{text}");

    decline(&nats, healthy, None).await;
    let (state, remedy) = until_reported(&caller, "1 diverged").await;
    assert!(state == "failed" && remedy.contains("--service orders --reason diverged"), "{state}: {remedy}");

    // The stream drops all events of one flow, and the beginning of the other.
    let stream = jetstream::new(nats.admin().await.unwrap()).get_stream("EVT").await.unwrap();
    let subject = format!("evt.payments.payment_declined.v1.{}", envelope::bucket(&healthy.to_string()));
    for sequence in 1..stream.get_last_raw_message_by_subject(&subject).await.unwrap().sequence {
        stream.delete_message(sequence).await.unwrap();
    }
    let reported = wait::until("the dead letters of both flows", PATIENCE, || async {
        let (_, stuck) = caller.run(&["flows", "stuck"]).await;
        if stuck["flows"] == 2 && stuck["uncovered"] == json!([]) { Ok(()) } else { Err(stuck) }
    });
    reported.await.unwrap();
    running.stop().await.unwrap();
}
