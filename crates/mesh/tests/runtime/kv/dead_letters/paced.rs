//! Requested retries and pauses work without a database too.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use sagamesh::testing::RunningKv;
use serde_json::json;

use crate::fixtures::kv::probe::{always, script, service};
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::fixtures::store::Store;
use crate::probe::{Act, Opened};
use crate::world::PATIENCE;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_survives_a_restart_and_neither_it_nor_a_requested_retry_uses_an_attempt() {
    let world = KvWorld::start().await;
    let asked = AtomicU32::new(0);
    let act = move |_: &_| {
        if asked.fetch_add(1, Ordering::SeqCst) == 0 { Act::RetryAfter(Duration::ZERO) } else { Act::Answer }
    };
    let subscriber = script(act).policy(|policy| {
        policy.attempts_max = 1;
        policy.timeout = PATIENCE;
    });
    let first = world.run(service(subscriber.clone())).await;
    let operator = Operator::on(&world.nats).await;
    let request = json!({ "subscriber": "send-note", "who": "kim", "reason": "maintenance" });
    operator.ask("subscriber.pause", request.clone()).await;
    first.stop().await.unwrap();
    let second = world.run(service(subscriber.clone())).await;
    Store::Buckets(&world).deliver(&[(1, 1), (1, 2)]).await;
    let rehearsal = operator.ask("dead.rehearse", json!({})).await;
    assert_eq!(rehearsal["letters"][1]["outcome"], "refused", "{rehearsal}");
    assert_eq!(subscriber.entries(), []);

    operator.ask("subscriber.resume", request).await;
    Store::Buckets(&world).until_left(0).await;
    assert_eq!(subscriber.runs(), [(1, 1), (1, 1), (2, 1)]);
    second.stop().await.unwrap();
}

#[tokio::test]
async fn fairness_is_refused_without_a_database() {
    #[sagamesh::subscriber("fair", fairness = sagamesh::Fairness::among(sagamesh::ContextKey::<u32>::new("tenant")))]
    async fn fair(_: &mut sagamesh::Kv, _: Opened) -> Result<sagamesh::Handled, sagamesh::Failure> {
        Ok(sagamesh::Handled::Effect)
    }
    let world = KvWorld::start().await;
    let error = RunningKv::start(service(always()).subscribe(Fair), world.config()).await.unwrap_err();
    assert!(error.to_string().contains("`fair` asks for fairness"), "{error}");
}
