//! Runs the whole project under `meshctl dev`: the tools treat the application and the Python service like any other.

use std::fs;

use rig::{Dev, Project, each, http};
use rustix::process::Signal;
use sagamesh_testkit::wait;
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

use crate::gateway::{Gateway, HELD, PROMPT};
use crate::{Bookings, PATIENCE, count, until_count};

async fn start(gateway: &Gateway) -> Dev {
    let project = Project::at(env!("CARGO_MANIFEST_DIR"));
    let home = project.home.path().to_owned();
    let packages =
        sagamesh_testkit::install::python_packages(include_str!("../../receipts/requirements.txt")).await.unwrap();
    fs::write(home.join("sitecustomize.py"), include_str!("kill_before_ack.py")).unwrap();
    let project = project
        .env("PYTHONPATH", std::env::join_paths([&home, &packages]).unwrap())
        .env("KILL_BEFORE_ACK", home.join("kill"))
        .env("CARDS_GATEWAY_URL", &gateway.url)
        .env("NO_PROXY", "127.0.0.1");
    Dev::start(&project, "dev --no-build").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tools_see_every_service_and_the_one_in_python_survives_kills() {
    let gateway = Gateway::start().await;
    let dev = start(&gateway).await;
    let bookings = Bookings(dev.url("bookings", ""));
    dev.expect(0, "check --no-build").await;
    let waiting = Uuid::from_u128(100);
    bookings.book(waiting, HELD).await;
    gateway.until(waiting, |account| account.requests > 0).await;
    the_expiry_is_expected(&dev, waiting).await;

    let receipts = dev.database("receipts").await;
    gateway.release_charge(waiting);
    until_count(&receipts, "select count(*) from receipt", 1).await;
    dev.until_acknowledged(&["receipts"]).await;
    dev.expect(0, "doctor").await;
    the_payment_can_be_read(&dev, waiting).await;

    kill_at_each_step(&dev, &bookings, &receipts).await;
    until_count(&receipts, "select count(distinct booking_id) from receipt", 3).await;
    until_count(&receipts, "select count(*) from mesh.outbox_sent where event_type like '%.receipt_issued.%'", 3).await;
    // Once everything is acknowledged, the event of booking 1 has been redelivered.
    dev.until_acknowledged(&["receipts"]).await;
    assert_eq!(count(&receipts, "select count(*) from receipt").await, 3);
    for booking in [Uuid::from_u128(1), Uuid::from_u128(2), waiting] {
        let timeline = dev.json(0, &format!("flows show {booking}")).await;
        assert_eq!(each(&timeline["facts"], "speaker"), ["api", "charge-card", "confirm-charged", "issue-receipt"]);
        assert_eq!(timeline["facts"][3]["because_of"], "bookings.booking_confirmed");
        let nothing = Value::Array(Vec::new());
        assert!(
            timeline["state"] == "completed" && timeline["expected"] == nothing && timeline["anomalies"] == nothing
        );
    }

    let file = dev.home.path().join("flow.jsonl");
    let requests = gateway.account(waiting).requests;
    dev.expect(0, &format!("capture {waiting} --output {}", file.display())).await;
    dev.expect(0, &format!("replay {} --no-build --service cards --service receipts", file.display())).await;
    dev.expect(0, &format!("explore {0} --races --no-build --output {0}.failed", file.display())).await;
    assert_eq!(gateway.account(waiting).requests, requests, "a replay makes no call");
    dev.shutdown().await;
}

async fn the_payment_can_be_read(dev: &Dev, charged: Uuid) {
    let get = |booking: Uuid| http::client().get(dev.url("cards", &format!("/payments/{booking}"))).send();
    let payment: Value = get(charged).await.unwrap().json().await.unwrap();
    assert_eq!(payment, serde_json::json!({ "is_charged": true, "is_refunded": false }));
    assert_eq!(get(Uuid::from_u128(404)).await.unwrap().status(), 404);
}

async fn the_expiry_is_expected(dev: &Dev, booking: Uuid) {
    let shown = dev.expect(0, &format!("flows show {booking}")).await.out;
    assert!(shown.contains("BookingExpired of bookings is due in 14"), "{shown}");
    let url = format!("{}/api/v1/flows/{booking}", dev.observer().http_url);
    http::until(&url, |flow| flow["expected"][0]["expect"][0] == "bookings.booking_expired").await;
}

/// Kills the service between commit and ack for booking 1, and inside the transaction, along with the relay, for booking 2.
async fn kill_at_each_step(dev: &Dev, bookings: &Bookings, receipts: &PgPool) {
    let armed = dev.home.path().join("kill");
    fs::write(&armed, "").unwrap();
    bookings.book(Uuid::from_u128(1), PROMPT).await;
    let killed = wait::until("the kill", PATIENCE, || async { if armed.exists() { Err("armed") } else { Ok(()) } });
    killed.await.unwrap();
    assert_eq!(count(receipts, "select count(*) from receipt").await, 2);

    // The handler has written its inbox claim and its receipt by the time it blocks on this lock to publish.
    let mut lock = receipts.begin().await.unwrap();
    let key = sqlx::query("insert into mesh.key_version (partition_key, version) values ($1, 0)");
    key.bind(Uuid::from_u128(2).to_string()).execute(&mut *lock).await.unwrap();
    bookings.book(Uuid::from_u128(2), PROMPT).await;
    let waits =
        "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and query like 'select mesh.publish%'";
    until_count(receipts, waits, 1).await;
    // The service is the first process, and its relay the second.
    dev.signal("receipts", 0, Signal::KILL);
    dev.signal("receipts", 1, Signal::KILL);
    lock.rollback().await.unwrap();
}
