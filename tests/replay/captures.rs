//! Replays the captures in `tests/flows` as regression tests of the shop.

use std::fs;

use rig::{checkout, each, until};
use sagamesh::testing::TestBed;
use sagamesh_testkit::{Postgres, PostgresOptions};
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::project::{self, SHOP, flow, lines};

fn all() -> Vec<String> {
    let files = fs::read_dir(checkout("tests/flows")).unwrap().map(|file| file.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
    files.map(|path| path.to_str().unwrap().to_owned()).collect()
}

/// The flows of several captures as one capture. A replay starts a sandbox for each file.
fn joined(files: &[String]) -> String {
    let mut end = json!({ "kind": "end" });
    for count in ["flows", "states", "events", "deliveries"] {
        end[count] = files.iter().map(|file| lines(file, "end")[0][count].as_u64().unwrap()).sum::<u64>().into();
    }
    let mut text = format!("{}\n", lines(&files[0], "capture")[0]);
    for file in files {
        let whole = fs::read_to_string(file).unwrap();
        let all: Vec<&str> = whole.split_inclusive('\n').collect();
        text += &all[1..all.len() - 1].concat();
    }
    format!("{text}{end}\n")
}

#[tokio::test]
async fn every_capture_replays_identically_and_matches_the_contracts() {
    let project = project::shop();
    let files = all();
    assert!(files.len() >= 10, "{files:?}");
    project.write("all.jsonl", &joined(&files));
    let printed = project.expect(0, "replay all.jsonl").await.printed();
    assert!(printed.contains(&format!(": the same; flows: {}", files.len())), "{printed}");
    let dry = [&["replay", "--dry"], &files.iter().map(String::as_str).collect::<Vec<_>>()[..]].concat();
    assert_eq!(project.expect(0, &dry).await.printed().matches("the contracts read it").count(), files.len());
}

#[tokio::test]
async fn a_race_replays_deterministically_in_the_captured_order() {
    let project = project::shop();
    let file = flow("cancelled_before_confirmation");
    let printed = project.expect(0, &["replay", &file, "--times", "2"]).await.printed();
    assert!(printed.ends_with("the same in 2 of 2 runs; only events were compared\n"), "{printed}");

    let without_turns = |line: &str| {
        let mut line: Value = serde_json::from_str(line).unwrap();
        line.as_object_mut().unwrap().remove("turns");
        format!("{line}\n")
    };
    let in_stream_order: String = fs::read_to_string(file).unwrap().lines().map(without_turns).collect();
    project.write("race.jsonl", &in_stream_order);
    let printed = project.expect(1, "replay race.jsonl").await.printed();
    assert!(printed.lines().next().unwrap().contains("subscriber confirm-order, event orders.order_confirmed.v1"));
}

#[tokio::test]
async fn the_shop_passes_under_duplicates_reordering_and_crashes() {
    let race = flow("cancelled_in_flight");
    let failure = flow("out_of_stock");
    let mutated = ["replay", &race, &failure, "--mutate", "duplicate,reorder,crash", "--seed", "7"];
    let printed = project::shop().expect(0, &mutated).await.printed();
    assert_eq!(printed.matches("1 of 1 mutated runs ended well").count(), 2);
}

#[tokio::test]
async fn one_call_replays_a_file_against_one_service_without_a_broker() {
    type Build = fn() -> sagamesh::Service;
    let services: [(&str, Build); 4] = [
        ("orders", || orders::service(orders::Settings::default())),
        ("payments", payments::service),
        ("inventory", inventory::service),
        ("loyalty", loyalty::service),
    ];
    for (name, service) in services {
        let migrate = |url: String| async move { sagamesh::testing::migrate(&service(), &url).await };
        let database = sagamesh_testkit::database(name, migrate).await.unwrap();
        for file in all() {
            let bed = TestBed::new(service(), database.pool().clone());
            bed.replay(&file).await.unwrap();
            if name == "payments" && file.ends_with("insufficient_funds.jsonl") {
                // The order is settled by now, so a second replay publishes nothing.
                let error = bed.replay(&file).await.unwrap_err().to_string();
                assert!(error.contains("subscriber charge-customer, event payments.payment_declined.v1"), "{error}");
            }
        }
    }
}

/// The events of a capture as CloudEvents in their JSON format.
fn cloud_events(file: &str) -> Value {
    let event = |line: &Value| {
        let headers = line["headers"].as_object().unwrap().iter();
        let mut event: Value =
            headers.filter_map(|(name, value)| Some((name.strip_prefix("ce-")?, value.clone()))).collect();
        event["data"] = line["data"].clone();
        event
    };
    lines(file, "event").iter().map(event).collect()
}

#[tokio::test]
async fn a_plain_log_reports_missing_state_and_passes_with_load() {
    let project = project::shop();
    let events = cloud_events(&flow("out_of_stock"));
    project.write("log.json", &format!("\u{feff}{events:#}").replace('\n', "\r\n"));
    let printed = project.expect(4, "replay log.json").await.printed();
    assert!(printed.contains("cannot tell") && printed.contains("the table event_store, which payments"), "{printed}");

    let money = |minor| json!({ "minor": minor, "currency": "EUR", "scale": 2 });
    let stream = format!("account-{}", events[0]["data"]["customer_id"].as_str().unwrap());
    let opened = json!({ "balance": money(0) });
    let deposited = json!({ "amount": money(5_000) });
    let rows = format!("{stream}\t1\topened\t{opened}\n{stream}\t2\tdeposited\t{deposited}\n");
    project.write(
        "payments.sql",
        &format!("copy event_store (stream_id, stream_version, event_type, payload) from stdin;\n{rows}\\.\n"),
    );
    project.write("inventory.sql", "insert into stock (sku, on_hand) values ('poster', 0);");
    project.expect(0, "replay log.json --load payments=payments.sql --load inventory=inventory.sql").await;
}

#[tokio::test]
async fn a_program_with_its_own_database_address_is_refused_before_it_writes() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    postgres.create_role_database("payments", "payments").await.unwrap();
    let real = postgres.url_for("payments", "payments");
    let on_real = format!(r#""env", "MESH_DATABASE_URL={real}", {SHOP:?}, "payments""#);
    for migrate in [&on_real, &format!(r#"{SHOP:?}, "payments""#)] {
        let payments = format!("[services.payments]\ncommand = [{on_real}]\nmigrate = [{migrate}, \"migrate\"]\n");
        let ran = project::with_payments(&payments).run(&["replay", &flow("unknown_account")]).await;
        let refusal = "this is a sandbox, but the program is connected to the database payments";
        assert!(ran.code != 0 && ran.printed().contains(refusal), "{}", ran.printed());
    }
    until(&PgPool::connect(&real).await.unwrap(), "select to_regnamespace('mesh') is null", true).await;
}

#[tokio::test]
async fn a_program_that_cannot_be_stepped_consumes_from_the_stream() {
    // Without `MESH_SANDBOX` the runtime cannot be stepped, like a program that does not use it.
    let unstepped = format!("command = [\"env\", \"-u\", \"MESH_SANDBOX\", {SHOP:?}, \"payments\"]");
    let payments = format!("[services.payments]\n{unstepped}\nmigrate = [{SHOP:?}, \"payments\", \"migrate\"]\n");
    let report = project::with_payments(&payments).json(0, &["replay", &flow("unknown_account")]).await;
    let emitters = each(&report["files"][0]["flows"][0]["replayed"], "emitter");
    assert_eq!(emitters, ["place-order", "charge-customer", "cancel-declined-order"]);
}
