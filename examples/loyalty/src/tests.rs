//! Tests the loyalty service on a test bed.

use std::path::Path;
use std::time::Duration;

use envelope::{Event, RawMessage};
use events::{Currency, Money, PaymentProcessed, RefundIssued, RefundReason};
use sagamesh::config::Config;
use sagamesh::testing::{Declared, Running, TestBed, conformance, message};
use sagamesh::{Subscriber, Verdict};
use sagamesh_testkit::{Nats, NatsOptions, NatsUser, TestDatabase, wait};
use serde_json::Value;
use uuid::Uuid;

use crate::{AwardPoints, TakeBackPoints, service};

const DECLARED: Declared =
    Declared { catalogue: "contracts/catalogue/loyalty.json", durable: "nats/consumers/loyalty.json" };
const ORDER: Uuid = Uuid::from_u128(0x0d);
const CUSTOMER: Uuid = Uuid::from_u128(0xc0);

async fn database() -> TestDatabase {
    let prepare = |url: String| async move { sagamesh::testing::migrate(&service(), &url).await };
    sagamesh_testkit::database("loyalty", prepare).await.unwrap()
}

async fn bed() -> (TestDatabase, TestBed) {
    TestBed::start(service()).await.unwrap()
}

fn amount() -> Money {
    Money::new(1_999, Currency::parse("EUR").unwrap()).unwrap()
}

fn paid() -> PaymentProcessed {
    PaymentProcessed { order_id: ORDER, payment_id: Uuid::from_u128(1), customer_id: CUSTOMER, amount: amount() }
}

fn refunded() -> RefundIssued {
    let payment_id = Uuid::from_u128(1);
    let refund_id = Uuid::from_u128(2);
    RefundIssued { order_id: ORDER, payment_id, refund_id, amount: amount(), reason: RefundReason::OrderCancelled }
}

async fn points(database: &TestDatabase) -> Option<i64> {
    let balance = sqlx::query_scalar("select points from balance where customer_id = $1").bind(CUSTOMER);
    balance.fetch_optional(database.pool()).await.unwrap()
}

#[tokio::test]
async fn both_subscribers_conform() {
    conformance(AwardPoints::NAME, &DECLARED, bed, &[paid()]).await.unwrap();
    conformance(TakeBackPoints::NAME, &DECLARED, bed, &[refunded()]).await.unwrap();
}

#[tokio::test]
async fn a_payment_earns_a_point_for_each_whole_unit() {
    let (database, bed) = bed().await;
    let verdicts = bed.deliver(&paid()).await.unwrap();
    assert_eq!(verdicts, [("award-points", Verdict::Handled)]);
    assert_eq!(points(&database).await, Some(19));
}

#[tokio::test]
async fn a_refund_leaves_no_points_whichever_event_arrives_first() {
    for refund_first in [false, true] {
        let (database, bed) = bed().await;
        if refund_first {
            bed.deliver(&refunded()).await.unwrap();
        }
        bed.deliver(&paid()).await.unwrap();
        if !refund_first {
            bed.deliver(&refunded()).await.unwrap();
        }
        assert_eq!(points(&database).await, None, "refund first: {refund_first}");
    }
}

/// The NATS user with exactly the permissions in `nats/users.json`.
fn user() -> NatsUser {
    let users: Value = serde_json::from_str(include_str!("../nats/users.json")).unwrap();
    let user = &users["users"][0];
    let subjects = |kind: &str| -> Vec<String> {
        let allowed = user["permissions"][kind]["allow"].as_array().unwrap();
        allowed.iter().map(|subject| subject.as_str().unwrap().to_owned()).collect()
    };
    NatsUser::new("loyalty")
        .publish(subjects("publish"))
        .subscribe(subjects("subscribe"))
        .inbox_prefix(user["inbox_prefix"].as_str().unwrap())
}

/// Starts a NATS server with the shop's stream and this service's durable consumer.
async fn nats() -> Nats {
    let nats = Nats::start(NatsOptions::new().users([user()])).await.unwrap();
    let declared = sagamesh_testkit::scratch::dir("declared").unwrap();
    let copy = |from: &Path, to: &str| std::fs::copy(from, declared.path().join(to)).unwrap();
    std::fs::create_dir(declared.path().join("consumers")).unwrap();
    copy(Path::new("../../nats/stream.json"), "stream.json");
    copy(Path::new(DECLARED.durable), "consumers/loyalty.json");
    nats.apply(declared.path()).await.unwrap();
    nats
}

async fn publish<E: Event>(nats: &Nats, event: &E) {
    let RawMessage { subject, headers, body } = message(event, Uuid::from_u128(9)).unwrap();
    let mut list = async_nats::HeaderMap::new();
    for (name, value) in &headers {
        list.append(name.as_str(), value.as_str());
    }
    let jetstream = async_nats::jetstream::new(nats.admin().await.unwrap());
    jetstream.publish_with_headers(subject, list, body.into()).await.unwrap().await.unwrap();
}

/// The declared permissions are enough to consume an event from the stream and write its effect.
#[tokio::test]
async fn an_event_is_consumed_with_the_declared_permissions() {
    let nats = nats().await;
    let database = database().await;
    let mut config = Config::new(database.url().parse().unwrap(), nats.url());
    config.process.listen = "127.0.0.1:0".parse().unwrap();
    config.process.nats_creds = Some(nats.creds_file("loyalty").unwrap().into());
    let running = Running::start(service(), config).await.unwrap();
    publish(&nats, &paid()).await;
    wait::until("points", Duration::from_secs(60), || async {
        match points(&database).await {
            Some(19) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    running.stop().await.unwrap();
}
