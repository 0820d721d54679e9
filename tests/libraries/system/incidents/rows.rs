//! Incidents that depend on rows from outside their flows, which have changed again by the time of the capture.

use std::time::Duration;

use async_nats::jetstream::stream::Config;
use futures_util::future::join_all;
use rig::{PATIENCE, observer};
use sagamesh_testkit::wait;
use serde_json::{Value, json};

use super::{Incident, Language, assert_reports};

pub(super) const SHOP: &str = "
    create table if not exists stock (sku text primary key, items integer not null);
    create table if not exists till (name text primary key, sales integer not null);";

const PLANS: &str = "
    create table if not exists subscription (id text primary key, plan text not null);
    create table if not exists plan (name text primary key, cents integer not null);";

/// Orders pens until two are charged in one transaction. Returns the key of an order that was not the first in its batch.
async fn order_pens_until_batched(incident: &Incident) -> String {
    let batched = "
        select min(partition_key) from mesh.outbox_sent join mesh.found_rows own using (event_id)
        where exists (select from mesh.found_rows where transaction_id = own.transaction_id and recorded_at < own.recorded_at)";
    let order = async |_| {
        let id = format!("pen-{}", cli_base::clock::draw_id());
        incident.post(&format!("/orders/{id}/pen"), Value::Null).await;
        incident.until_published(&id, "placed reserved charged").await;
    };
    let found = wait::until("a batch", PATIENCE, || async {
        join_all((0..12).map(order)).await;
        Some(incident.probe.value(batched).await).filter(|key| !key.is_empty()).ok_or("each was charged alone")
    });
    found.await.unwrap()
}

#[tokio::test]
async fn two_orders_for_the_last_item_oversell_again_until_the_handler_locks_its_row() {
    let incident = Incident::start(Language::Python, "oversell.py", SHOP).await;
    let probe = &incident.probe;
    incident
        .execute("insert into stock values ('mug', 1), ('pen', 9999); insert into till values ('mug', 0), ('pen', 0)")
        .await;
    // Both handlers read the stock, and then queue up for their updates.
    let mut gate = probe.pool.begin().await.unwrap();
    sqlx::query("select from stock for update").execute(&mut *gate).await.unwrap();
    for (order, waiting) in [("first", 1), ("second", 2)] {
        incident.post(&format!("/orders/{order}/mug"), Value::Null).await;
        probe
            .until(
                "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query ~ '^update stock'",
                waiting,
            )
            .await;
    }
    gate.rollback().await.unwrap();
    for order in ["first", "second"] {
        incident.until_published(order, "placed reserved charged").await;
    }
    incident.post("/orders/third/mug", Value::Null).await;
    incident.until_published("third", "placed sold_out").await;
    incident.execute("update stock set items = 50 where sku = 'mug'").await;
    let batched = order_pens_until_batched(&incident).await;

    incident.capture(&format!("first second third {batched}")).await;
    incident.replay(0).await;

    probe.project.replace(&incident.source, "items > 0", "items > 0 for update");
    let report = incident.replay(1).await;
    assert_reports(&report, "second", &["subscriber reserve", "replayed: probe.sold_out.v1"]);
    for order in ["first", "third", &batched] {
        assert_reports(&report, order, &[": the same"]);
    }
}

/// Removes the events so far and all that was recorded with them, as thirty days do.
async fn expire(incident: &Incident) {
    let jetstream = async_nats::jetstream::new(incident.probe.nats.admin().await.unwrap());
    let info = async || jetstream.get_stream("EVT").await.unwrap().cached_info().clone();
    let config = info().await.config;
    let moment = Duration::from_millis(100);
    jetstream.update_stream(Config { max_age: moment, duplicate_window: moment, ..config.clone() }).await.unwrap();
    let emptied = wait::until("an empty stream", PATIENCE, || async {
        (info().await.state.messages == 0).then_some(()).ok_or("it has events")
    });
    emptied.await.unwrap();
    jetstream.update_stream(config).await.unwrap();
    for table in ["outbox_sent", "request", "found_rows", "inbox", "saga_step"] {
        incident.execute(&format!("delete from mesh.{table}")).await;
    }
}

/// Lets a week pass, once the next renewal is scheduled.
async fn renew(incident: &Incident) {
    incident.probe.until("select count(*) from mesh.scheduled where due_at > now()", 1).await;
    incident.execute("update mesh.scheduled set due_at = now()").await;
}

#[tokio::test]
async fn todays_failure_of_a_saga_that_has_outlived_the_stream_replays_with_and_without_an_observer() {
    let (incident, database) =
        tokio::join!(Incident::start(Language::TypeScript, "renewals.ts", PLANS), observer::database());
    let probe = &incident.probe;
    let project = &probe.project;
    let (observer, api) = observer::observe(&probe.nats.url(), None, &database, &observer::TOKENS).await;
    incident.execute("insert into plan values ('basic', 500)").await;
    incident.post("/subscriptions", json!({ "id": "old" })).await;
    renew(&incident).await;
    incident.until_published("old", "subscribed due renewed").await;
    api.has_read(3).await;

    expire(&incident).await;
    incident.execute("update plan set cents = 600").await;
    project.dump(&probe.database(), "probe.dump").await;
    renew(&incident).await;
    incident.until_published("old", "due renewed").await;
    incident.execute("update subscription set plan = 'gold'").await;
    renew(&incident).await;
    probe.until("select count(*) from mesh.dead_letter where detail ~ 'no price in round 3'", 1).await;
    incident.execute("update plan set cents = 700; insert into plan values ('gold', 900)").await;
    incident.post("/subscriptions", json!({ "id": "new" })).await;
    api.has_read(7).await;

    project.write("observed.jsonl", &api.until_text("/api/v1/flows/old/capture", &["probe.subscribed.v1"]).await);
    drop(observer);
    incident.capture("old").await;
    assert!(!project.read("flow.jsonl").contains("probe.subscribed.v1"));
    let has_digest = |line: &str| line.contains("probe.subscribed.v1") && line.contains("@0+src.");
    assert!(project.read("observed.jsonl").lines().any(has_digest), "a request's event has the digest of its code");
    project.expect(0, "replay flow.jsonl observed.jsonl").await;
    // The dump's saga state is left out, and its rows are older than those that the last step found.
    project.expect(0, "capture old --raw --output raw.jsonl").await;
    project.expect(0, "replay raw.jsonl --from probe=probe.dump").await;

    project.replace(
        &incident.source,
        "throw new Reject(`no price in round ${state.rounds}`)",
        "return tx.publish(Stopped, { id })",
    );
    let report = project.expect(1, "replay flow.jsonl observed.jsonl").await.out;
    assert_eq!(report.matches("no price in round 3\n  replayed: handled").count(), 2, "{report}");
}
