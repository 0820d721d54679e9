//! Captures flows from a running mesh, and checks that they replay identically.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use client::broker::Broker;
use client::target::{DevRecord, Target};
use events::{Currency, Money, OrderCreated, OrderLine, Sku};
use rig::{Dev, Project, each};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use shop::demo_data::{PLENTY, POOR, RICH, SOLD_OUT};
use shop::http::{NewLine, NewOrder, Shop};
use sqlx::PgPool;
use uuid::Uuid;

use crate::project::{self, lines};

const WITHIN: Duration = Duration::from_secs(120);

/// A running `meshctl dev`, with a build of payments that fails to charge 13.13.
struct Mesh {
    dev: Dev,
    record: DevRecord,
    shop: Shop,
    orders: PgPool,
    databases: BTreeMap<String, PgPool>,
    jetstream: async_nats::jetstream::Context,
}

/// Keeps a service paused until it is dropped.
struct Held(u32);

impl Drop for Held {
    fn drop(&mut self) {
        crate::safety::signal("-CONT", self.0);
    }
}

impl Mesh {
    async fn start() -> Self {
        let dev = Dev::new(&project::with_bug("superstitious"));
        // Without the observer, a capture has to search the stream, and cannot fill its gaps.
        let record: DevRecord = serde_json::from_value(dev.json(0, "dev --detach --without observer").await).unwrap();
        let shop = Shop::of(Target::of_run(record.clone(), "the test")).unwrap();
        let mut databases = BTreeMap::new();
        for (service, replicas) in &record.services {
            if let Some(url) = &replicas[0].database_url {
                databases.insert(service.clone(), PgPool::connect(url).await.unwrap());
            }
        }
        let orders = databases["orders"].clone();
        let operator = async_nats::ConnectOptions::with_credentials_file(&record.nats.operator_creds).await.unwrap();
        let jetstream = async_nats::jetstream::new(operator.connect(&record.nats.url).await.unwrap());
        Self { dev, record, shop, orders, databases, jetstream }
    }

    fn hold(&self, service: &str) -> Held {
        let pid = self.record.services[service][0].pid;
        crate::safety::signal("-STOP", pid);
        Held(pid)
    }

    async fn place(&self, customer_id: Uuid, sku: &str, unit_price: i64, currency: &str) -> Uuid {
        let lines = vec![NewLine { sku: sku.to_owned(), quantity: 1, unit_price }];
        let order = NewOrder { customer_id, currency: currency.to_owned(), lines };
        let count: i64 = sqlx::query_scalar("select count(*) from orders").fetch_one(&self.orders).await.unwrap();
        self.shop.place(&order, &format!("order-{count}")).await.unwrap().order_id
    }

    async fn until(&self, order: Uuid, event: &str) {
        let broker = Broker::connect(&Target::of_run(self.record.clone(), ""), "operator").await.unwrap();
        let seen = || async {
            let timeline = meshctl::timeline(&broker, order).await.unwrap();
            timeline.filter(|timeline| timeline.has(event)).ok_or("not yet")
        };
        wait::until(event, WITHIN, seen).await.unwrap();
    }

    /// Waits until every outbox is empty and no consumer has pending messages.
    async fn wait_until_idle(&self) {
        let stream = self.jetstream.get_stream("EVT").await.unwrap();
        let look = || async {
            let before = stream.get_info().await.unwrap().state.last_sequence;
            for service in self.record.services.keys() {
                let consumer = stream.consumer_info(service).await.unwrap();
                let mut waiting = consumer.num_pending + consumer.num_ack_pending as u64;
                if let Some(pool) = self.databases.get(service) {
                    let rows: i64 =
                        sqlx::query_scalar("select count(*) from mesh.outbox").fetch_one(pool).await.unwrap();
                    waiting += rows.unsigned_abs();
                }
                if waiting > 0 {
                    return Err(format!("{service} is at work"));
                }
            }
            (stream.get_info().await.unwrap().state.last_sequence == before)
                .then_some(())
                .ok_or("new events".to_owned())
        };
        wait::until("the mesh to become idle", WITHIN, look).await.unwrap();
    }

    async fn cancelled_in_flight(&self) -> Uuid {
        let _still = self.hold("inventory");
        let order = self.place(RICH, PLENTY, 1_999, "EUR").await;
        self.until(order, "payments.payment_processed").await;
        self.shop.cancel(order, &order.to_string()).await.unwrap();
        self.until(order, "payments.refund_issued").await;
        order
    }

    /// Creates a race: the reservation precedes the cancellation in the stream, but orders processes the cancellation first.
    async fn cancelled_before_the_confirmation(&self) -> Uuid {
        let still = self.hold("inventory");
        let order = self.place(RICH, PLENTY, 1_999, "EUR").await;
        let mut lock = self.orders.begin().await.unwrap();
        sqlx::query("select from orders where order_id = $1 for update").bind(order).execute(&mut *lock).await.unwrap();
        let waiting = |count: i64| async move {
            let look = || async {
                let blocked =
                    "select count(*) from pg_stat_activity where datname = 'orders' and wait_event_type = 'Lock'";
                let now: i64 = sqlx::query_scalar(blocked).fetch_one(&self.orders).await.unwrap();
                (now == count).then_some(()).ok_or(now)
            };
            wait::until("transactions that wait for the order", WITHIN, look).await.unwrap();
        };
        let release = async {
            waiting(1).await;
            drop(still);
            waiting(2).await;
            lock.rollback().await.unwrap();
        };
        let key = order.to_string();
        tokio::join!(self.shop.cancel(order, &key), release).0.unwrap();
        order
    }

    async fn past_its_deadline(&self) -> Uuid {
        let _still = self.hold("inventory");
        let order = self.place(RICH, PLENTY, 1_999, "EUR").await;
        self.until(order, "payments.payment_processed").await;
        let overdue = sqlx::query("update mesh.scheduled set due_at = now() where flow_id = $1");
        overdue.bind(order).execute(&self.orders).await.unwrap();
        self.until(order, "payments.refund_issued").await;
        order
    }

    async fn as_orders(&self) -> async_nats::Client {
        let creds = self.record.nats.operator_creds.with_file_name("orders.creds");
        let orders = async_nats::ConnectOptions::with_credentials_file(creds).await.unwrap();
        orders.custom_inbox_prefix("_INBOX_orders").connect(&self.record.nats.url).await.unwrap()
    }

    /// Publishes an order with a total of zero, which the HTTP API would refuse and payments rejects.
    async fn free_order(&self) -> Uuid {
        let order_id = Uuid::from_u128(0xf4ee);
        let total = Money::new(0, Currency::parse("EUR").unwrap()).unwrap();
        let lines = vec![OrderLine { sku: Sku::parse(PLENTY).unwrap(), quantity: 1, unit_price: total }];
        let created = OrderCreated { order_id, customer_id: RICH, total, lines };
        let raw = sagamesh::testing::message(&created, Uuid::from_u128(0xf4ee1)).unwrap();
        let orders = async_nats::jetstream::new(self.as_orders().await);
        let mut headers = async_nats::HeaderMap::new();
        raw.headers.iter().for_each(|(name, value)| headers.append(name.as_str(), value.as_str()));
        orders.publish_with_headers(raw.subject, headers, raw.body.into()).await.unwrap().await.unwrap();
        order_id
    }

    /// Places one order for each possible outcome. Returns each with the name of its capture file.
    async fn every_ending(&self) -> Vec<(&'static str, Uuid)> {
        let mut flows = vec![
            ("confirmed", self.place(RICH, PLENTY, 1_999, "EUR").await),
            ("insufficient_funds", self.place(POOR, PLENTY, 1_999, "EUR").await),
            ("unknown_account", self.place(Uuid::from_u128(3), PLENTY, 1_999, "EUR").await),
            ("currency_mismatch", self.place(RICH, PLENTY, 1_999, "USD").await),
            ("out_of_stock", self.place(RICH, SOLD_OUT, 1_999, "EUR").await),
            ("unknown_sku", self.place(RICH, "teapot", 1_999, "EUR").await),
            ("unlucky", self.place(RICH, PLENTY, 1_313, "EUR").await),
            ("dead_letter", self.free_order().await),
        ];
        self.wait_until_idle().await;
        flows.push(("cancelled_in_flight", self.cancelled_in_flight().await));
        self.wait_until_idle().await;
        flows.push(("cancelled_before_confirmation", self.cancelled_before_the_confirmation().await));
        self.wait_until_idle().await;
        flows.push(("deadline", self.past_its_deadline().await));
        self.wait_until_idle().await;
        flows
    }

    /// Changes accounts and stock so that the orders that failed would now be confirmed.
    async fn change_state(&self) {
        self.shop.deposit(POOR, 1_000_000, "later").await.unwrap();
        self.shop.open_account(Uuid::from_u128(3), "EUR", "later").await.unwrap();
        for sku in [SOLD_OUT, "teapot"] {
            self.shop.set_stock(sku, 50, sku).await.unwrap();
        }
        let order = self.place(POOR, SOLD_OUT, 1_999, "EUR").await;
        self.until(order, "orders.order_confirmed").await;
        self.wait_until_idle().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_captured_after_state_changes_replay_identically_offline() {
    let mesh = Mesh::start().await;
    let flows = mesh.every_ending().await;
    mesh.change_state().await;
    let files: Vec<String> = flows.iter().map(|(name, _)| mesh.dev.path(&format!("{name}.jsonl"))).collect();
    for ((_, flow), file) in flows.iter().zip(&files) {
        let printed = mesh.dev.expect(0, &["capture", &flow.to_string(), "-o", file]).await.printed();
        assert!(!printed.contains("gap"), "{printed}");
        let text = fs::read_to_string(file).unwrap();
        assert!(
            [RICH, POOR, Uuid::from_u128(3)].iter().all(|customer| !text.contains(&customer.to_string())),
            "{text}"
        );
    }
    flows_are_selected_by_filter_or_dead_letter(&mesh, &flows).await;
    let log = mesh.dev.expect(0, &format!("flows tail --json --all --count 4 --flow {}", flows[0].1)).await.out;
    missing_flows_are_rejected_and_gaps_are_reported(&mesh, flows[4].1).await;
    let from_dumps = capture_after_dumps(&mesh).await;
    a_cancellation_far_down_the_stream_is_found(&mesh).await;
    mesh.dev.expect(0, "dev stop").await;

    // The committed captures are written by this test when `BLESS_FLOWS` names their folder.
    for file in files.iter().filter(|file| !file.ends_with("unlucky.jsonl")) {
        if let Some(folder) = std::env::var_os("BLESS_FLOWS") {
            fs::copy(file, std::path::Path::new(&folder).join(file.rsplit('/').next().unwrap())).unwrap();
        }
    }
    let project = &mesh.dev;
    all_replay_with_their_ids(project, &flows, &files).await;
    project.expect(0, &from_dumps).await;
    project.expect(4, "replay expired.jsonl").await.assert_printed("the capture lacks earlier events");
    differences_are_summed_up_by_kind(&project.path("all.jsonl")).await;
    a_fix_finishes_the_flow_and_updates_the_capture(&files[6]).await;
    let loyalty = project::loyalty();
    loyalty.write("tail.jsonl", &log);
    loyalty.expect(0, "replay tail.jsonl").await.assert_printed("events: 4");
}

/// Dumps every database, and captures the next order. Returns the command that replays it on those dumps.
async fn capture_after_dumps(mesh: &Mesh) -> String {
    let mut replay = "replay dumped.jsonl".to_owned();
    for service in mesh.databases.keys() {
        mesh.dev
            .dump(mesh.record.services[service][0].database_url.as_ref().unwrap(), &format!("{service}.dump"))
            .await;
        replay += &format!(" --from {service}={service}.dump");
    }
    let order = mesh.place(RICH, PLENTY, 1_999, "EUR").await;
    mesh.until(order, "orders.order_confirmed").await;
    mesh.wait_until_idle().await;
    mesh.dev.expect(0, &format!("capture {order} --raw -o dumped.jsonl")).await;
    replay
}

/// Replays the capture of all flows, which takes one sandbox, and compares each flow with its own capture.
async fn all_replay_with_their_ids(project: &Project, flows: &[(&str, Uuid)], files: &[String]) {
    let report = project.json(0, "replay all.jsonl").await;
    for ((name, _), file) in flows.iter().zip(files) {
        let headers: Value = lines(file, "event").iter().map(|it| it["headers"].clone()).collect();
        let mut all = report["files"][0]["flows"].as_array().unwrap().iter();
        let replayed = &all.find(|flow| flow["flow_id"] == headers[0]["ce-correlationid"]).unwrap()["replayed"];
        let mut captured = each(&headers, "ce-id");
        let mut ids = each(replayed, "id");
        captured.sort();
        ids.sort();
        assert_eq!(ids, captured, "{file}");
        if *name == "unlucky" {
            let dead = &replayed[0]["deliveries"][0];
            assert_eq!((&dead["ending"], &dead["reason"]), (&json!("dead"), &json!("attempts_exhausted")), "{dead}");
        }
    }
}

async fn flows_are_selected_by_filter_or_dead_letter(mesh: &Mesh, flows: &[(&str, Uuid)]) {
    let flows_in = async |arguments: &[&str]| -> Value {
        let all = [&["capture"], arguments].concat();
        mesh.dev.json(0, &all).await["flows"].clone()
    };
    // All but the two confirmed orders and the two dead letters.
    assert_eq!(flows_in(&["--state", "cancelled", "--since", "2h", "-o", "some.jsonl"]).await, 8);
    assert_eq!(flows_in(&["--since", "2h", "-o", "all.jsonl"]).await, flows.len() + 1);
    // Confirmed, declined, not in stock, cancelled and past the deadline; and the two dead letters, which differ in their publisher.
    assert_eq!(flows_in(&["--sample", "1", "-o", "new/folder/sample.jsonl"]).await, 7);
    // Only the declined orders are three of one shape.
    assert_eq!(flows_in(&["--sample", "2", "-o", "sample.jsonl"]).await, flows.len());
    let letters = mesh.dev.json(1, "dead list").await;
    let letters = letters["letters"].as_array().unwrap();
    let letter = letters.iter().find(|letter| letter["reason"] == "attempts_exhausted").unwrap();
    assert_eq!(flows_in(&["--dead", &format!("payments/{}", letter["id"]), "--raw", "-o", "dead.jsonl"]).await, 1);
    let delivery = &lines(&mesh.dev.path("dead.jsonl"), "delivery")[0];
    assert_eq!(delivery["error"], format!("an unlucky total for {RICH}"));
}

async fn missing_flows_are_rejected_and_gaps_are_reported(mesh: &Mesh, out_of_stock: Uuid) {
    let before = fs::read_dir(mesh.dev.path("")).unwrap().count();
    let unknown = Uuid::from_u128(404).to_string();
    mesh.dev
        .expect(2, &["capture", &out_of_stock.to_string(), &unknown, "-o", "unknown.jsonl"])
        .await
        .assert_printed(&format!("no event of flow \"{unknown}\""));
    mesh.dev.expect(2, "capture --dead payments/999 -o unknown.jsonl").await.assert_printed("no dead letter 999");
    assert_eq!(fs::read_dir(mesh.dev.path("")).unwrap().count(), before, "no file, and no part of one");

    let first = lines(&mesh.dev.path("out_of_stock.jsonl"), "event")[0]["sequence"].as_u64().unwrap();
    mesh.jetstream.get_stream("EVT").await.unwrap().delete_message(first).await.unwrap();
    mesh.dev
        .expect(0, &["capture", &out_of_stock.to_string(), "-o", "expired.jsonl"])
        .await
        .assert_printed("the cause of payments.payment_processed.v1 has expired");
    assert_eq!(lines(&mesh.dev.path("expired.jsonl"), "capture")[0]["gaps"][0]["cause"], "expired");
}

/// The cancellation is a second request, so no outbox can find it by the first request's id.
async fn a_cancellation_far_down_the_stream_is_found(mesh: &Mesh) {
    let still = mesh.hold("inventory");
    let order = mesh.place(RICH, PLENTY, 1_999, "EUR").await;
    mesh.until(order, "payments.payment_processed").await;
    let client = mesh.as_orders().await;
    for batch in 0..21 {
        for position in 1..=1_000 {
            let mut headers = async_nats::HeaderMap::new();
            headers.insert("Nats-Batch-Id", batch.to_string());
            headers.insert("Nats-Batch-Sequence", position.to_string());
            let subject = "evt.orders.unheard.v1.0";
            if position < 1_000 {
                client.publish_with_headers(subject, headers, "".into()).await.unwrap();
            } else {
                headers.insert("Nats-Batch-Commit", "1");
                let stored = client.request_with_headers(subject, headers, "".into()).await.unwrap();
                assert_eq!(serde_json::from_slice::<Value>(&stored.payload).unwrap()["count"], 1_000);
            }
        }
    }
    mesh.shop.cancel(order, &order.to_string()).await.unwrap();
    drop(still);
    mesh.wait_until_idle().await;
    let ids = async |flags: &[&str]| {
        mesh.dev.expect(0, &[&["capture", &order.to_string(), "-o", "far.jsonl"], flags].concat()).await;
        let events = lines(&mesh.dev.path("far.jsonl"), "event");
        Vec::from_iter(events.iter().map(|event| event["headers"]["ce-id"].as_str().unwrap().to_owned()))
    };
    let all = ids(&["--all"]).await;
    assert!(all.len() >= 4, "created, charged, cancelled and refunded: {all:?}");
    assert_eq!(ids(&[]).await, all);
}

/// This build refunds too little for the two orders that were not in stock, and charges the unlucky one.
async fn differences_are_summed_up_by_kind(file: &str) {
    let project = project::with_bug("wrong-refund");
    // Empty lines make the file large enough to be read in parts.
    project.write("large.jsonl", &(fs::read_to_string(file).unwrap() + &"\n".repeat(256 << 10)));
    let file = project.path("large.jsonl");
    let printed = project.expect(1, &["replay", &file]).await.printed();
    for line in [
        "3 of 12 flows differ",
        "  2 of 12 now have another data.amount.minor in RefundIssued v1; first in payments/refund-failed-order",
        "  1 of 12 now end with OrderConfirmed; first in payments/charge-customer",
    ] {
        assert!(printed.lines().any(|printed| printed == line), "{printed}");
    }
    // Every difference begins in payments, so the other formats need no other service.
    let kind = &project.json(1, &["replay", &file, "--service", "payments"]).await["summary"]["kinds"][0];
    assert_eq!((&kind["count"], &kind["example"]["difference"]["replayed"]), (&json!(2), &json!(1899)));
    let markdown = project.expect(1, &["replay", &file, "--service", "payments", "--markdown"]).await.printed();
    let row = format!("| `{}` | `1999` | `1899` |\n", kind["example"]["flow_id"].as_str().unwrap());
    assert!(markdown.starts_with("### Replay: 3 of 12 flows differ\n") && markdown.contains(&row), "{markdown}");
}

async fn a_fix_finishes_the_flow_and_updates_the_capture(file: &str) {
    let fixed = project::shop();
    fixed.expect(4, &["replay", file, "--update"]).await.assert_printed("a replay that has reproduced the flow");
    let failing = project::with_bug("superstitious");
    let printed = fixed.expect(1, &["replay", file, "--against", &failing.path("")]).await.printed();
    let first = printed.lines().next().unwrap();
    assert!(
        first.ends_with("service payments, subscriber charge-customer, event orders.order_created.v1, field delivery")
    );
    assert!(printed.contains("= finished with OrderConfirmed"), "{printed}");
    fixed.expect(0, &["replay", file, "--update"]).await;
    assert_eq!((lines(file, "event").len(), lines(file, "delivery").len()), (4, 0));
    fixed.expect(0, &["replay", file]).await;
    failing.expect(1, &["replay", file, "--service", "payments"]).await;
}
