//! Starts, uses, stops and kills a whole mesh from the command line.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

use async_nats::{ConnectOptions, jetstream};
use client::target::DevRecord;
use envelope::EventType;
use events::OrderCancelled;
use futures_util::StreamExt;
use rig::browser::{self, Browser, Entry};
use rig::tour::Reader;
use rig::{Dev, PATIENCE, Project, Ran, checkout};
use rustix::process::{Pid, Signal, kill_process};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use uuid::Uuid;

/// The output of `meshctl demo`, which builds the services. The other tests reuse those binaries.
static DEMONSTRATION: LazyLock<Output> =
    LazyLock::new(|| Command::new(env!("CARGO_BIN_EXE_meshctl")).args(["demo", "--json"]).output().unwrap());

/// A state directory for the shop, in which nothing runs yet.
fn shop() -> Dev {
    LazyLock::force(&DEMONSTRATION);
    Dev::named_by_flag(&Project::at(checkout("")))
}

/// The command lines of all processes that name the state directory, the services by their environment.
fn processes(dev: &Dev) -> Vec<String> {
    let marker = dev.state.to_str().unwrap();
    let entries = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    let read = |path: &Path, file: &str| {
        String::from_utf8_lossy(&fs::read(path.join(file)).unwrap_or_default()).replace('\0', " ")
    };
    entries
        .filter(|path| read(path, "cmdline").contains(marker) || read(path, "environ").contains(marker))
        .map(|path| read(&path, "cmdline"))
        .collect()
}

async fn nothing_runs(dev: &Dev) {
    let ended = wait::until("no process of the run", PATIENCE, || async {
        let left = processes(dev);
        if left.is_empty() { Ok(()) } else { Err(left.join("; ")) }
    });
    ended.await.unwrap();
}

/// Reads events with a plain NATS client and only the contents of `dev.json`.
async fn a_plain_client_reads_the_events(record: &DevRecord, order_id: &str) {
    let options = ConnectOptions::with_credentials_file(&record.nats.operator_creds).await.unwrap();
    let jetstream = jetstream::new(options.connect(&record.nats.url).await.unwrap());
    let consumer =
        jetstream::consumer::pull::Config { filter_subject: "evt.orders.>".to_owned(), ..Default::default() };
    let consumer = jetstream.create_consumer_on_stream(consumer, "EVT").await.unwrap();
    let message = consumer.fetch().max_messages(1).messages().await.unwrap().next().await.unwrap().unwrap();
    message.ack().await.unwrap();
    assert_eq!(message.headers.as_ref().unwrap().get("ce-correlationid").unwrap().as_str(), order_id);
}

/// A suspended service is reported as the cause, by both `flows show` and `flows stuck`.
async fn a_stuck_flow_names_the_suspended_service(dev: &Dev) {
    dev.signal("inventory", 0, Signal::STOP);
    let order = dev.shop().json(0, "order").await;
    let order_id = order["order_id"].as_str().unwrap();
    let (stuck, exit_code) = wait::until("the cause", PATIENCE, || async {
        let output = dev.run("flows stuck --open --json").await;
        let printed: Value = serde_json::from_str(&output.out).unwrap();
        let down = |group: &&Value| group["service"] == "inventory" && group["cause"] == "subscriber_down";
        let found = printed["groups"].as_array().unwrap().iter().find(down).cloned();
        found.map(|found| (found, output.code)).ok_or_else(|| printed.to_string())
    })
    .await
    .unwrap();
    assert_eq!(stuck["flow_ids"][0], order_id, "{stuck}");
    // The report names the missing event and the responsible service.
    assert_eq!((&stuck["service"], &stuck["expect"][0]), (&"inventory".into(), &"inventory.inventory_reserved".into()));
    assert_eq!(exit_code, 1);
    let flow = dev.json(0, &["flows", "show", order_id]).await;
    assert_eq!((&flow["state"], &flow["why"][0]["cause"]), (&"running".into(), &"subscriber_down".into()), "{flow}");
    dev.signal("inventory", 0, Signal::CONT);
    wait::until("the end of the flow", PATIENCE, || async {
        let flow = dev.json(0, &["flows", "show", order_id]).await;
        if flow["state"] == "completed" && flow["why"] == Value::Array(Vec::new()) {
            Ok(())
        } else {
            Err(flow.to_string())
        }
    })
    .await
    .unwrap();
}

/// `doctor --probe` sends an event from each publisher's outbox to a reader, outside any flow.
async fn doctor_probes_every_route(dev: &Dev) {
    let passive = dev.json(0, "doctor").await;
    let found = dev.json(0, "doctor --probe").await;
    let routes = |found: &Value| -> Vec<(String, String)> {
        let checks = found["checks"].as_array().unwrap().iter();
        let text = |check: &Value, member: &str| check[member].as_str().unwrap().to_owned();
        let checks = checks.map(|check| (text(check, "name"), text(check, "state")));
        checks.filter(|(name, _)| name.starts_with("route from ")).collect()
    };
    let proven = ["inventory", "orders", "payments"].map(|service| (format!("route from {service}"), "ok".to_owned()));
    assert_eq!(routes(&found), proven, "{found}");
    assert_eq!(routes(&passive), [], "no probes without --probe");
}

#[tokio::test]
async fn a_detached_run_serves_orders_survives_a_crash_and_stops_cleanly() {
    let dev = shop();
    dev.expect(0, "dev --detach --no-build").await;
    let record = dev.record();
    assert_eq!(record.services.keys().collect::<Vec<_>>(), ["inventory", "notifications", "orders", "payments"]);
    let database = dev.database("orders").await;
    sqlx::raw_sql("create database shadow_of_an_orm").execute(&database).await.unwrap();
    database.close().await;

    let order = dev.shop().json(0, "order --wait").await;
    assert_eq!(order["status"], "confirmed");
    let order_id = order["order_id"].as_str().unwrap();
    // `--wait` reads the order's row, which is committed before the relay publishes its event.
    let is_finished = |ran: &Ran| {
        assert_eq!(ran.code, 0, "{}", ran.err);
        ran.out.contains("finished with OrderConfirmed")
    };
    dev.until(&format!("flows show {order_id}"), is_finished).await;
    a_plain_client_reads_the_events(&record, order_id).await;
    let flow = dev.json(0, &["flows", "show", order_id]).await;
    assert_eq!(flow["facts"].as_array().unwrap().len(), 4, "{flow}");
    dev.expect(1, "flows show 0198c2f0-0000-7000-8000-000000000001").await;
    dev.shop().expect(1, "order --sku poster --wait").await;
    dev.expect(0, "streams diff").await;
    dev.expect(0, "outbox status").await;
    doctor_probes_every_route(&dev).await;
    dev.expect(2, "dev").await;

    let printed = dev.json(0, "flows list --since 10m").await;
    let states: Vec<&str> =
        printed["flows"].as_array().unwrap().iter().map(|flow| flow["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["cancelled", "completed"], "newest first: {printed}");
    let one = dev.json(0, "flows list --state completed --type OrderConfirmed --service inventory").await;
    assert_eq!(one["flows"][0]["flow_id"], order_id);
    let page = dev.json(0, "flows list --limit 1").await;
    let next = page["next"].to_string();
    assert_eq!(
        dev.json(0, &["flows", "list", "--limit", "1", "--before", &next]).await["flows"][0]["flow_id"],
        order_id
    );
    dev.expect(0, "flows stuck").await;
    let load = dev
        .shop()
        .json(0, "load --count 12 --rate 20 --customers 3 --mix confirmed=3,declined=1,out_of_stock=1,cancelled=1")
        .await;
    assert_eq!((&load["sent"], &load["unfinished"], &load["refused"]), (&12.into(), &0.into(), &0.into()), "{load}");
    assert!(load["latency"]["p99_ms"].as_i64().unwrap() > 0);
    dev.shop().expect(2, "load --rate 0").await;

    a_stuck_flow_names_the_suspended_service(&dev).await;

    let before = record.services["payments"][0].pid;
    dev.signal("payments", 0, Signal::KILL);
    wait::until("another process of payments", PATIENCE, || async {
        let now = dev.record().services["payments"][0].pid;
        if now == before { Err("the same") } else { Ok(()) }
    })
    .await
    .unwrap();
    dev.shop().expect(0, "order --wait").await;

    dev.expect(0, "dev stop").await;
    assert_eq!(processes(&dev), [""; 0]);
    assert!(!dev.state.join("dev.json").exists());
    dev.expect(3, &["flows", "show", order_id]).await;

    // The data survives a restart.
    dev.expect(0, "dev --detach --no-build --replicas 2").await;
    assert_eq!(dev.record().services["orders"].len(), 2);
    assert_eq!(dev.json(0, &["flows", "show", order_id]).await["facts"], flow["facts"]);
    dev.expect(0, "dev stop").await;
    nothing_runs(&dev).await;
}

#[tokio::test]
async fn a_killed_run_leaves_no_process_and_can_be_started_again() {
    let dev = shop();
    dev.expect(0, "dev --detach --no-build --empty").await;
    assert!(processes(&dev).len() >= 5, "{:?}", processes(&dev));
    kill_process(Pid::from_raw(dev.record().pid.try_into().unwrap()).unwrap(), Signal::KILL).unwrap();
    nothing_runs(&dev).await;
    dev.expect(3, "outbox status").await;
    a_run_installs_a_teams_declarations_with_the_platforms(&dev).await;
    dev.expect(0, "dev stop").await;
}

/// A team that tries out its service in the run finds its consumer and its user's credentials there.
async fn a_run_installs_a_teams_declarations_with_the_platforms(dev: &Dev) {
    let [platform, team] = ["nats", "examples/loyalty/nats"].map(|part| dev.path(part));
    let folders: [&str; 4] = ["--dir", &platform, "--dir", &team];
    dev.expect(0, &[&["dev", "--detach", "--no-build", "--empty"][..], &folders].concat()).await;
    dev.expect(0, &[&["streams", "diff"][..], &folders].concat()).await;
    let creds = dev.record().nats.operator_creds.with_file_name("loyalty.creds");
    assert!(creds.is_file(), "there is no {}", creds.display());
}

/// The program `tour` goes on from the first edit, which has to be compiled.
#[tokio::test]
async fn the_tour_works_as_written_up_to_its_first_edit() {
    LazyLock::force(&DEMONSTRATION);
    let page = fs::read_to_string(checkout("docs/tour.md")).unwrap();
    let blocks = rig::page::blocks(&page);
    let first_with = |text| blocks.iter().position(|block| block.code.contains(text)).unwrap();
    let addition = first_with("dev add");
    let capture = first_with("mesh capture");
    let edit = blocks.iter().position(|block| block.language == "diff").unwrap();

    let mut reader = Reader::in_the_checkout();
    reader.follow(&blocks[..addition]).await;
    let payments = reader.dev.processes("payments")[0].pid;
    reader.follow(&blocks[addition..capture]).await;
    assert_eq!(reader.dev.processes("payments")[0].pid, payments, "adding a service restarts no other");
    // The poster's 19.99 euros have earned 19 points.
    rig::until(&reader.dev.database("loyalty").await, "select points from award where taken_back", 19).await;
    only_a_project_with_new_services_is_added(&reader.dev).await;
    reader.follow(&blocks[capture..edit]).await;
    reader.dev.expect(3, "dev add examples/loyalty").await.assert_printed("start one with `meshctl dev --detach`");
}

async fn only_a_project_with_new_services_is_added(dev: &Dev) {
    dev.expect(0, "dev add examples/loyalty --no-build").await;
    assert_eq!(dev.processes("loyalty").len(), 1);
    let rival = Project::new("rival");
    rival.write("mesh.toml", "project.name = 'rival'\nservices.payments.command = ['true']\n");
    dev.expect(2, &["dev", "add", &rival.path("")]).await.assert_printed("already has a service `payments`");
}

#[tokio::test]
async fn the_four_demo_orders_end_as_expected() {
    let printed = String::from_utf8_lossy(&DEMONSTRATION.stderr);
    assert!(DEMONSTRATION.status.success(), "{printed}");
    let report: Value = serde_json::from_slice(&DEMONSTRATION.stdout).unwrap();
    let events = |order: &Value| rig::each(&order["timeline"]["facts"], "type").join(" ");
    let orders = Vec::from_iter(report["requests"].as_array().unwrap().iter().map(events));
    let [confirmed, declined, unknown, out_of_stock] = &orders[..] else { panic!("{report}") };
    assert!(confirmed.ends_with("orders.order_confirmed.v1"), "{confirmed}");
    assert!(declined.ends_with("payments.payment_declined.v1 orders.order_cancelled.v1"), "{declined}");
    for refunded in [unknown, out_of_stock] {
        assert!(refunded.ends_with("payments.refund_issued.v1 orders.order_cancelled.v1"), "{refunded}");
    }
}

/// Publishes `OrderCancelled` for an order that was never placed, as the orders service would.
async fn publish_cancelled(record: &DevRecord, order_id: Uuid, id: Uuid, body: Value) {
    browser::publish(record, &EventType::of::<OrderCancelled>(), &order_id.to_string(), id, &body).await;
}

#[tokio::test]
async fn an_operator_follows_and_repairs_flows_in_a_browser() {
    let dev = shop();
    dev.expect(0, "dev --detach --no-build").await;
    let browser = Browser { project: "shop", dev: &dev };
    browser.test(&["empty.spec"], &Value::Null).await;
    let price = json!({ "minor": 1999, "currency": "EUR", "scale": 2 });
    let lines = json!([{ "sku": "mug", "quantity": 1, "unit_price": price }]);
    let entry = Entry {
        event_type: "orders.order_created.v1",
        body: json!({ "order_id": Uuid::from_u128(0x0d), "customer_id": Uuid::from_u128(0x0c), "total": price, "lines": lines }),
        key_field: "order_id",
        spoiled_field: "lines",
        reader: "payments",
    };
    browser.test(&["flows.spec", "outages.spec"], &browser.seed(&entry).await).await;
}

#[tokio::test]
async fn dead_letters_are_listed_redriven_and_discarded_from_the_cli() {
    let dev = shop();
    let run = dev.json(0, "dev --detach --no-build --empty --without observer").await;
    assert!(run["observer"].is_null() && run["services"]["orders"].is_array(), "{run}");
    let nothing = json!({ "letters": [], "more": [], "silent": [], "refused": {}, "jetstream_away": false });
    assert_eq!(dev.json(0, "dead list").await, nothing);
    let order_id = Uuid::from_u128(0x0d);
    let body = |reason: Value| json!({ "order_id": order_id, "reason": reason });
    publish_cancelled(&dev.record(), order_id, Uuid::from_u128(1), body(json!(7))).await;
    publish_cancelled(&dev.record(), order_id, Uuid::from_u128(2), body(json!("customer"))).await;
    let kept = wait::until("dead letters", PATIENCE, || async {
        let page = dev.run("dead list --service payments --json").await;
        let page: Value = serde_json::from_str(&page.out).unwrap_or_default();
        match page["letters"].as_array().map(Vec::as_slice) {
            Some([behind, head]) => Ok([behind.clone(), head.clone()]),
            _ => Err(page),
        }
    });
    let [behind, head] = kept.await.unwrap();
    assert_eq!((&head["reason"], &behind["reason"]), (&json!("bad_body"), &json!("behind")));
    let name = format!("payments/{}", head["id"]);
    assert!(dev.expect(1, "dead list").await.out.contains(&name));
    let shown = dev.json(0, &["dead", "show", &name]).await;
    assert_eq!((&shown["payload_text"], &shown["behind_count"]), (&json!(body(json!(7)).to_string()), &json!(1)));

    every_documented_command_runs(&dev, &name).await;

    // Usage errors: no terminal and no `--yes`, then no selection.
    dev.expect(2, &["dead", "redrive", &name]).await;
    dev.expect(2, "dead redrive --yes").await;
    let would = dev.json(0, &["dead", "redrive", &name, "--dry-run"]).await;
    assert_eq!((&would[0]["eligible"], &would[0]["included"]), (&json!(2), &json!(1)));
    // The redrive fails, because no running build can decode the body.
    let again = dev.expect(1, &["dead", "redrive", &name, "--yes", "--because", "try", "--who", "kim", "--json"]).await;
    let stderr = again.err;
    let again: Value = serde_json::from_str(&again.out).unwrap();
    assert_eq!(again[0]["outcomes"], json!({ "failed": 1, "waits": 1 }), "{again}");
    let operation = again[0]["operation_id"].as_str().unwrap();
    // The operation id is printed before the reply, which may be lost.
    assert!(stderr.contains(&format!("asking payments for operation {operation}")), "{stderr}");
    assert_eq!(dev.json(0, "dead operations payments").await[0]["requested_by"], "kim");
    dev.expect(1, &["dead", "operation", "payments", operation]).await;

    dev.expect(2, &["dead", "discard", &name, "--yes"]).await;
    dev.expect(0, &["dead", "discard", &name, "--yes", "--because", "nobody placed it"]).await;
    // The delivery that was parked behind it is handled automatically.
    dev.until("dead list --service payments", |listed| listed.code == 0).await;
    let discarded = dev.json(0, "dead list --service payments --state discarded").await;
    assert_eq!(discarded["letters"][0]["discard_reason"], "nobody placed it");
    dev.expect(1, "outbox why --key nobody-knows-it").await;
    dev.expect(2, "outbox why").await;
    dev.expect(0, "outbox retry --all --yes").await;
    dev.expect(0, "dev stop").await;
}

/// Runs every `meshctl` command in the operator docs against a mesh; each must exit with 0 or 1.
async fn every_documented_command_runs(dev: &Dev, letter: &str) {
    let docs = checkout("docs");
    let mut pages: Vec<PathBuf> =
        ["operate.md", "another-site.md", "security.md", "runbooks/README.md"].map(|page| docs.join(page)).into();
    pages.extend(charts::INSTALL_PAGES.map(checkout));
    let mut answered = 0;
    for page in pages {
        let commands = charts::commands(&fs::read_to_string(&page).unwrap());
        // `secrets` needs no mesh, and has its own tests.
        for mut command in commands.into_iter().filter(|command| command[0] == "meshctl" && command[1] != "secrets") {
            if let Some(flag) = command.iter().position(|word| word == "--output") {
                command[flag + 1] = dev.state.join(&command[flag + 1]).to_str().unwrap().to_owned();
            }
            match command.get(2).map(String::as_str) {
                Some("keys") => command[3] = dev.state.join(&command[3]).to_str().unwrap().to_owned(),
                // The folder that a chart installs corresponds to `nats/` in the checkout.
                Some("--dir") => command[3] = docs.join("../nats").to_str().unwrap().to_owned(),
                // There is no terminal for the confirmation prompt.
                Some("redrive" | "discard" | "retry") => command.push("--dry-run".to_owned()),
                _ => {}
            }
            let known = |word: &String| if word == "payments/17" { letter.to_owned() } else { word.clone() };
            let arguments: Vec<String> = command[1..].iter().map(known).collect();
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            let output = dev.run(&arguments).await;
            let page = page.display();
            let command = command.join(" ");
            assert!(matches!(output.code, 0 | 1), "{page}: {command}: {}", output.err);
            answered += 1;
        }
    }
    assert!(answered > 25, "{answered}");
}

#[tokio::test]
async fn the_database_server_has_connections_for_every_replica() {
    let project = Project::without_cargo();
    project.write("mesh.toml", "project.name = 'p'\nservices.wide = { command = ['sleep', '600'], connections = 150 }");
    let dev = Dev::start(&project, "dev --replicas 2 --without observer").await;
    let database = dev.database("wide").await;
    let most = sqlx::query_scalar("select current_setting('max_connections')::integer");
    let most: i32 = most.fetch_one(&database).await.unwrap();
    assert!(most > 2 * 150, "{most}");
}

#[tokio::test]
async fn commands_report_when_no_dev_run_exists() {
    let dev = shop();
    dev.expect(0, "dev stop").await;
    dev.expect(3, "streams plan").await;
    dev.expect(2, "flows show").await;
    dev.expect(3, "flows show BK-1").await;
}
