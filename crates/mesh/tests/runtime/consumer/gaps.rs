//! A service that may have missed events does not go on, and one that has missed none does.

use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::jetstream::stream::Config;
use envelope::Timestamp;
use sagamesh::clock::{Clock, System};
use sagamesh_testkit::wait;
use serde_json::{Value, json};

use crate::fixtures::store::{Process, Store, Witness, on_both_stores};
use crate::probe::SERVICE;
use crate::world::{PATIENCE, execute, until_open};

on_both_stores!(expired_events_stop_a_service_until_the_gap_is_accepted, a_service_that_has_missed_nothing_goes_on);

async fn change_stream(store: Store<'_>, change: impl FnOnce(&mut Config)) {
    let jetstream = store.jetstream().await;
    let mut config = jetstream.get_stream(sagamesh::STREAM).await.unwrap().cached_info().config.clone();
    change(&mut config);
    jetstream.update_stream(config).await.unwrap();
}

async fn expire_all(store: Store<'_>) {
    let jetstream = store.jetstream().await;
    let info = async || jetstream.get_stream(sagamesh::STREAM).await.unwrap().cached_info().clone();
    let usual = info().await.config;
    let moment = Duration::from_millis(100);
    jetstream.update_stream(Config { max_age: moment, duplicate_window: moment, ..usual.clone() }).await.unwrap();
    let emptied = wait::until("an empty stream", PATIENCE, || async {
        (info().await.state.messages == 0).then_some(()).ok_or("it has events")
    });
    emptied.await.unwrap();
    jetstream.update_stream(usual).await.unwrap();
}

/// Runs the service until it has handled one more event. It publishes nothing, so the stream's sequences are those of the test.
async fn run_until_handled(store: Store<'_>, n: u32) -> Process {
    let running = store.run_with(None, Some(Witness::default())).await;
    store.deliver(&[(1, n)]).await;
    running
}

async fn publish_for_others(store: Store<'_>) {
    store.jetstream().await.publish("evt.others.noted.v1.0", "{}".into()).await.unwrap().await.unwrap();
}

async fn expired_events_stop_a_service_until_the_gap_is_accepted(store: Store<'_>) {
    run_until_handled(store, 1).await.stop().await;
    store.publish(&[(1, 2)]).await;
    let stream = store.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    let missed_at = Timestamp::from_offset(stream.get_raw_message(2).await.unwrap().time);
    expire_all(store).await;
    store.publish(&[(1, 3)]).await;

    let witness = Witness::default();
    let running = store.run_with(None, Some(witness.clone())).await;
    let operator = store.operator().await;
    let reported = wait::until("the gap", PATIENCE, || async {
        Some(operator.ask("status", json!({})).await["gap"].take()).filter(Value::is_object).ok_or("none")
    });
    let gap = reported.await.unwrap();
    let time = |field: &str| Timestamp::from_rfc3339(gap[field].as_str().unwrap()).unwrap();
    assert!((time("from")..=time("until")).contains(&missed_at), "{gap}");
    let request = |reason| json!({ "gap": gap, "who": "kim", "reason": reason, "at": System.now() });
    assert_eq!(operator.refusal("gap.accept", request(" ")).await.0, "400");
    assert_eq!(stream.consumer_info(SERVICE).await.unwrap().num_pending, 1);
    assert_eq!(witness.0.load(Ordering::SeqCst), 0);

    operator.ask("gap.accept", request("made up by hand")).await;
    until_open(&store.jetstream().await, 0).await;
    assert_eq!(witness.0.load(Ordering::SeqCst), 1);
    assert_eq!(operator.refusal("gap.accept", request("again")).await.0, "409");
    if let Store::Postgres(world) = store {
        let recorded = r#"select count(*) from mesh.history where accepted_gaps @> '[{"who": "kim"}]'"#;
        assert_eq!(world.count(recorded).await, 1);
    }
    running.stop().await;
}

async fn a_service_that_has_missed_nothing_goes_on(store: Store<'_>) {
    let stream = store.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    let mut filtered = stream.consumer_info(SERVICE).await.unwrap().config;
    filtered.filter_subject = "evt.probe.>".to_owned();
    stream.create_consumer(filtered).await.unwrap();

    // It was idle while the events of others passed.
    let running = run_until_handled(store, 1).await;
    publish_for_others(store).await;
    running.stop().await;
    expire_all(store).await;
    run_until_handled(store, 2).await.stop().await;

    // It was down, and `streams retain` saw that nothing waited for it.
    publish_for_others(store).await;
    let settled = ("mesh.retention.settled.probe".to_owned(), "3..5".to_owned());
    change_stream(store, |config| config.metadata.extend([settled])).await;
    expire_all(store).await;
    run_until_handled(store, 3).await.stop().await;

    // The oldest events were erased.
    store.publish(&[(2, 1)]).await;
    match store {
        Store::Postgres(world) => {
            let erasure = "insert into mesh.erasure values (gen_random_uuid(), 'kim', '', true, '[5,7)')";
            execute(world.pool(), erasure).await;
        }
        Store::Buckets(world) => {
            let id = uuid::Uuid::nil();
            let order =
                json!({ "id": id, "who": "kim", "reason": "", "force": true, "head": { "start": 5, "end": 7 } });
            world.put("dead_probe", &format!("erasure.{id}"), &order).await;
        }
    }
    for erased in [5, 6] {
        stream.delete_message(erased).await.unwrap();
    }
    run_until_handled(store, 4).await.stop().await;
}
