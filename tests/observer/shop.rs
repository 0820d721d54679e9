//! Tests the observer beside the running shop, with the permissions of its own NATS user.

use std::collections::BTreeMap;

use async_nats::{ConnectOptions, jetstream};
use project::permissions::inbox_prefix;
use rig::observer::{Api, TOKENS, database, observe};
use rig::{Dev, PATIENCE};
use rustix::process::{Pid, Signal, kill_process};
use sagamesh_testkit::{ChildProcess, TestDatabase, wait};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::{CUSTOMER, Event, each, meshctl, project};

/// The shop under `meshctl dev`.
struct Shop {
    dev: Dev,
}

impl Shop {
    async fn start() -> Self {
        let dev = Dev::start(&project(), "dev").await;
        dev.until_logged("\nobserver ", 1).await;
        let log = dev.log();
        let printed = log.lines().find_map(|line| line.strip_prefix("observer ")).unwrap();
        assert_eq!(dev.observer().http_url, printed.trim());
        Self { dev }
    }

    async fn run(&self, arguments: &[&str], codes: &[i32]) -> Value {
        meshctl(&mut self.dev.meshctl(arguments), codes).await
    }

    /// Places orders, and fails unless each ends as expected.
    async fn load(&self, orders: &str) {
        let mix = "confirmed=3,declined=1,out_of_stock=1,cancelled=1";
        self.dev.shop().expect(0, &format!("load --count {orders} --rate 30 --customers 4 --mix {mix}")).await;
    }

    async fn observe(&self, database: &TestDatabase, flags: &[&str]) -> (ChildProcess, Api) {
        observe(&self.dev.record().nats.url, Some(&self.dev.observer().nats_creds), database, flags).await
    }

    async fn connect(&self, user: &str) -> async_nats::Client {
        let nats = self.dev.record().nats;
        let creds = nats.operator_creds.with_file_name(format!("{user}.creds"));
        let options = ConnectOptions::with_credentials_file(creds).await.unwrap().retry_on_initial_connect();
        options.custom_inbox_prefix(inbox_prefix(user)).connect(nats.url).await.unwrap()
    }

    /// Kills the broker, which the supervisor starts again.
    async fn restart_broker(&self) {
        let children = std::fs::read_dir("/proc").unwrap().flatten().filter_map(|process| {
            let stat = std::fs::read_to_string(process.path().join("stat")).ok()?;
            let parent = stat.split_once("(nats-server) ")?.1.split(' ').nth(1)?;
            (parent == self.dev.supervisor().pid().to_string()).then(|| process.file_name().to_str()?.parse().ok())?
        });
        let [broker] = children.collect::<Vec<i32>>().try_into().unwrap();
        kill_process(Pid::from_raw(broker).unwrap(), Signal::KILL).unwrap();
        let stream = jetstream::new(self.connect("operator").await);
        wait::until("the broker", PATIENCE, || async {
            let log = self.dev.log();
            log.contains("nats-server ended").then_some(()).ok_or(log)?;
            stream.get_stream("EVT").await.map_err(|error| error.to_string())
        })
        .await
        .unwrap();
    }

    /// Waits until these observers and `flows list` agree on every flow, and exactly `flows` have finished.
    async fn agrees_with(&self, observers: &[&Api], flows: usize) {
        let rows = |flows: &[Value], events: &str| -> BTreeMap<String, Value> {
            let row = |it: &Value| json!([it["kind"], it["state"], it["anomalous"], it["duration_ms"], it[events]]);
            flows.iter().map(|flow| (flow["flow_id"].to_string(), row(flow))).collect()
        };
        let agreed = wait::until("agreement with `flows list`", PATIENCE, || async {
            let listed = self.run(&["flows", "list", "--limit", "1000"], &[0]).await;
            let listed = listed["flows"].as_array().unwrap();
            let states = each(listed, "state");
            let count = |state: &str| states.iter().filter(|it| *it == state).count();
            if (count("completed") + count("cancelled"), states.len()) != (flows, flows) {
                return Err(format!("`flows list` has {states:?}"));
            }
            for api in observers {
                let shown = api.flows("limit=25").await;
                let summary = api.get("summary").await;
                let mut counts = summary["states"].as_array().unwrap().iter();
                let is_counted = counts.all(|it| it["count"] == count(it["state"].as_str().unwrap()));
                if !is_counted || rows(&shown, "event_count") != rows(listed, "facts") {
                    return Err(format!("{} has {} {}", api.url, summary["status"], summary["states"]));
                }
            }
            Ok(())
        });
        agreed.await.map_err(|late| late.to_string()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_observer_survives_a_kill_a_broker_restart_and_a_recreated_stream() {
    let (shop, database) = tokio::join!(Shop::start(), database());
    let of_dev = Api::new(&shop.dev.observer().http_url);
    let (process, api) = shop.observe(&database, &[]).await;
    let kill_in_the_middle = async {
        api.until("summary", |summary| summary["total"].as_u64() >= Some(5)).await;
        process.kill9().await;
    };
    // The load fails unless the orders that are placed after the kill end too.
    tokio::join!(shop.load("36"), kill_in_the_middle);
    let (process, api) = shop.observe(&database, &[]).await;
    shop.agrees_with(&[&api, &of_dev], 36).await;

    let restart_in_the_middle = async {
        api.until("summary", |summary| summary["total"].as_u64() > Some(36)).await;
        shop.restart_broker().await;
    };
    // The load also fails unless it resumes its own watch of the stream.
    tokio::join!(shop.load("12"), restart_in_the_middle);
    shop.agrees_with(&[&api, &of_dev], 48).await;
    assert_eq!(api.get("status").await["reset"], json!(null), "a restart is no reason to rebuild");

    jetstream::new(shop.connect("operator").await).delete_stream("EVT").await.unwrap();
    shop.run(&["streams", "apply"], &[0]).await;
    shop.run(&["reconcile"], &[0, 1]).await;
    shop.load("12").await;
    shop.agrees_with(&[&api, &of_dev], 60).await;
    assert_eq!(api.get("status").await["reset"]["reason"], "stream_recreated");

    process.kill9().await;
    let (_process, rebuilt) = shop.observe(&database, &[&TOKENS[..], &["--rebuild"]].concat()).await;
    shop.agrees_with(&[&rebuilt], 60).await;
    assert_eq!(rebuilt.get("status").await["reset"]["reason"], "requested");

    let order = each(&rebuilt.flows("state=completed").await, "key").swap_remove(0);
    a_flow_is_shown_and_captured(&rebuilt, &order).await;
    a_handler_that_skips_shows_in_the_metrics(&shop, &rebuilt, &order).await;
    a_dead_letter_is_redriven_and_discarded(&shop, &rebuilt).await;
    a_pause_is_the_cause_of_a_flow_until_it_is_resumed(&shop, &rebuilt).await;
}

async fn a_flow_is_shown_and_captured(api: &Api, order: &str) {
    // The reply leaves out the deliveries of a service that takes over a second to list them.
    let is_delivered = |flow: &Value| {
        let created = flow["events"].as_array().unwrap().iter().find(|it| it["name"] == "OrderCreated").unwrap();
        created["deliveries"].as_array().unwrap().iter().any(|it| it["subscriber"] == "charge-customer")
    };
    let flow = api.until(&format!("flows/{order}"), is_delivered).await;
    let event = |name: &str| flow["events"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
    assert_eq!(event("PaymentProcessed")["caused_by"], event("OrderCreated")["id"]);

    let capture = api.viewer().text(&format!("/api/v1/flows/{order}/capture")).await;
    let body: Value = serde_json::from_str(event("OrderCreated")["body"].as_str().unwrap()).unwrap();
    assert!(!capture.contains(body["customer_id"].as_str().unwrap()), "the customer has a pseudonym");
    let header: Value = serde_json::from_str(capture.lines().next().unwrap()).unwrap();
    assert!(
        header["gaps"][0].is_null() && capture.contains(event("OrderConfirmed")["id"].as_str().unwrap()),
        "{capture}"
    );
}

/// Payments skips an order that it has charged before: no error, no retry, no dead letter, and no event.
async fn a_handler_that_skips_shows_in_the_metrics(shop: &Shop, api: &Api, charged: &str) {
    let mut again = Event::created(&Uuid::from_u128(1).to_string(), 121);
    again.body["order_id"] = json!(charged);
    again.publish(&shop.connect("orders").await).await;
    let line = r#"observer_overdue_flows{kind="order",state="stuck",cause="nothing_emitted",service="payments"} 1"#;
    let metrics = api.until_text("/metrics", &[line]).await;
    assert!(
        metrics.contains("\nobserver_live 1\n") && metrics.contains(r#"observer_flows{kind="order",state="stuck"} 1"#)
    );
    let flow = again.metadata.correlation_id.to_string();
    let causes = |flow: &Value| each(flow["why"].as_array().unwrap(), "cause");
    let printed = causes(&until_shown(shop, &flow, "nothing_emitted").await);
    api.until(&format!("flows/{flow}"), |shown| causes(shown) == printed).await;
}

/// Waits until `flows show` gives this cause first. The cause is `unknown` while a service is slow to answer.
async fn until_shown(shop: &Shop, flow: &str, cause: &str) -> Value {
    let shown = wait::until(cause, PATIENCE, || async {
        let shown = shop.run(&["flows", "show", flow], &[0]).await;
        if shown["why"][0]["cause"] == cause { Ok(shown) } else { Err(shown) }
    });
    shown.await.unwrap()
}

async fn a_dead_letter_is_redriven_and_discarded(shop: &Shop, api: &Api) {
    let order = Uuid::from_u128(2).to_string();
    let mut unreadable = Event::created(&order, 0);
    // The decoder's error quotes the value that it cannot use.
    unreadable.body["total"] = json!(CUSTOMER);
    unreadable.publish(&shop.connect("orders").await).await;
    let list = format!("dead?service=payments&flow={order}");
    let dead = api.until(&list, |dead| dead["total"] == 1).await;
    let id = &dead["groups"][0]["letters"][0]["id"];
    // All three subscribers fail on it, one of them in a service without a database.
    api.until("dead", |dead| dead["total"] == 3).await;
    api.until("summary", |summary| summary["dead_letters"] == 3).await;
    api.until(&format!("flows/{order}"), |flow| flow["why"][0]["cause"] == "dead_letter").await;
    for path in [list.clone(), format!("dead/payments/{id}"), format!("flows/{order}")] {
        assert!(api.get(&path).await.to_string().contains(CUSTOMER), "{path}");
        assert!(!api.viewer().get(&path).await.to_string().contains(CUSTOMER), "{path}");
    }
    for (action, outcome) in [("redrive", "failed"), ("discard", "discarded")] {
        let (_, preview) =
            api.post("dead/preview", &json!({ "service": "payments", "action": action, "ids": [id] })).await;
        assert_eq!(preview["eligible"], 1, "{preview}");
        let request = json!({ "service": "payments", "token": preview["token"], "reason": "a test" });
        let (status, started) = api.post(&format!("dead/{action}"), &request).await;
        assert_eq!(status, 200, "{started}");
        assert_eq!(api.post(&format!("dead/{action}"), &request).await.1["operation_id"], started["operation_id"]);
        let path = format!("operations/payments/{}", started["operation_id"].as_str().unwrap());
        let ended = api.until(&path, |operation| operation["state"] != "running").await;
        assert_eq!((&ended["outcomes"], &ended["reason"]), (&json!({ outcome: 1 }), &json!("a test")));
    }
    assert_eq!(api.get(&list).await["total"], 0);
}

async fn a_pause_is_the_cause_of_a_flow_until_it_is_resumed(shop: &Shop, api: &Api) {
    let path = "subscribers/payments/charge-customer";
    let page = "/services/payments/charge-customer";
    let pause = json!({ "paused": true, "reason": "<b>audit</b>" });
    assert_eq!(api.viewer().post(path, &pause).await.0, 403);
    assert_eq!(api.post(path, &json!({ "paused": true })).await.0, 400);
    assert_eq!(api.post(path, &pause).await.1["state"], "paused");
    for (request, status) in [
        (json!({ "paused": true, "reason": "unaware of the audit" }), 409),
        (json!({ "paused": false, "revision": 0 }), 409),
        (json!({ "paused": false, "reason": "x".repeat(501) }), 400),
        (pause, 200),
    ] {
        assert_eq!(api.post(path, &request).await.0, status, "{request}");
    }
    let order = Uuid::from_u128(3).to_string();
    Event::created(&order, 121).publish(&shop.connect("orders").await).await;
    api.until("flows?cause=paused", |list| list["flows"][0]["key"] == order).await;
    until_shown(shop, &order, "paused").await;
    let stuck = shop.run(&["flows", "stuck", "--service", "payments"], &[1]).await;
    let mut groups = stuck["groups"].as_array().unwrap().iter();
    assert!(groups.all(|it| it["cause"] == "paused" || !it["keys"].to_string().contains(&order)), "{stuck}");
    api.until_text(&format!("/flows/{order}"), &["charge-customer is paused by"]).await;
    let html = api.text(page).await;
    assert!(html.contains("&lt;b&gt;audit") && html.contains(">Resume<"), "{html}");

    let form = api.request(reqwest::Method::POST, page).header("content-type", "application/x-www-form-urlencoded");
    form.body("paused=false").send().await.unwrap().error_for_status().unwrap();
    assert!(api.text(page).await.contains(">Pause<"));
    api.until(&format!("flows/{order}"), |flow| flow["why"][0]["cause"] != "paused").await;
}
