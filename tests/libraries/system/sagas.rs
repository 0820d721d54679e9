//! The probe's saga `order`, a join of two parts with a deadline, and its cron schedule.

use rig::{PATIENCE, execute, json_in, observer};
use sagamesh::clock::{Clock, System};
use sagamesh_testkit::wait;
use serde_json::{Value, json};

use crate::suite::acts::correct;
use crate::suite::bursts::Burst;
use crate::suite::orders::{CANCELLED, COMPLETED, begin, expire, finish, phone};
use crate::suite::probe::{Probe, Replica};
use crate::suite::{PG, PSYCOPG};

/// Waits for three runs. The key of each is the second at which it was due.
async fn each_cron_run_is_published_once(probe: &Probe) {
    let runs = "from mesh.outbox_sent where event_type = 'probe.clock_ticked.v1'";
    probe.until(&format!("select count(*) >= 3 {runs}"), true).await;
    let once = "count(*) = count(distinct partition_key)";
    let due = "bool_and(created_at - to_timestamp(partition_key::bigint) between '0' and '1 min')";
    assert_eq!(probe.value(&format!("select ({once}, {due}) {runs}")).await, "(t,t)");
}

/// The flow of a key's first event of this name.
async fn flow_of(probe: &Probe, event: &str, key: &str) -> String {
    let sent = format!("from mesh.outbox_sent where event_type ~ '{event}' and partition_key = '{key}'");
    probe.until(&format!("select count(*) > 0 {sent}"), true).await;
    probe.value(&format!("select mesh.header_flow(headers) {sent} order by seq limit 1")).await
}

/// Continues with the open order `other`.
async fn a_value_in_different_fields_is_erased_only_in_a_named_one(probe: &Probe, replica: &Replica) {
    let number = phone("other");
    replica.expect(202, &format!("/parcels/{number}/weight"), &[], json!({ "grams": 1_000 })).await;
    flow_of(probe, "parcel_weighed", &number).await;
    let erase = format!("erase --value {number} --force --yes");
    let refusal = probe.project.expect(2, &erase).await.err;
    assert!(refusal.contains("\n  id\n") && refusal.contains("\n  phone\n"), "{refusal}");

    let erased = probe.project.expect(0, &format!("{erase} --field id")).await.out;
    assert!(erased.contains(&format!("phone: {number}")), "{erased}");
    let events = |key| format!("exists (select from mesh.outbox_sent where partition_key = '{key}')");
    let state = "exists (select from mesh.saga_state where key = 'other')";
    assert_eq!(probe.value(&format!("select ({}, {}, {state})", events(&*number), events("other"))).await, "(f,t,t)");
}

/// The state names no flow, as one that an earlier release has written.
async fn a_state_without_a_flow_is_left_to_the_operator(probe: &Probe, replica: &Replica) {
    begin(probe, replica, "older").await;
    let flow = flow_of(probe, "order_placed", "older").await;
    execute(&probe.pool, "update mesh.saga_state set flow_id = null; delete from mesh.saga_step").await;
    let erase = format!("erase --flow {flow} --force --yes --json");
    let report = json_in(&probe.project.expect(1, &erase).await.out);
    let id = report["undecided"][0].as_str().unwrap();
    assert_eq!(report["left"][id]["text"], "order older", "{report}");
    probe.project.expect(0, &format!("{erase} --also {id}")).await;
    assert_eq!(probe.value("select count(*) from mesh.saga_state where key = 'older'").await, "0");
}

/// Continues with the open order `other`.
async fn a_parcel_with_the_key_of_an_order_is_erased_alone(probe: &Probe, replica: &Replica, api: &observer::Api) {
    replica.expect(202, "/parcels/other/weight", &[], json!({ "grams": 1_000 })).await;
    let order = flow_of(probe, "order_placed", "other").await;
    let parcel = flow_of(probe, "parcel_weighed", "other").await;
    let listed = probe.project.expect(2, "flows show other").await.err;
    assert!(
        listed.contains(&format!("{order}  begins with probe.order_placed")) && listed.contains(&parcel),
        "{listed}"
    );
    api.until_text("/flows/other", &[&order, &parcel]).await;
    let shown = probe.project.expect(0, &format!("flows show {order}")).await.out;
    assert!(!shown.contains("ParcelWeighed"), "{shown}");

    // The janitor does this after four weeks.
    execute(&probe.pool, "delete from mesh.saga_step").await;
    probe.project.expect(0, &format!("erase --flow {parcel} --force --yes")).await;
    assert_eq!(probe.value("select count(*) from mesh.saga_state where key = 'other'").await, "1");
    assert_eq!(probe.value(&format!("select count(*) from mesh.flow where flow_id = '{parcel}'")).await, "0");
    probe.project.until_printed("flows show other", "probe/order other, running").await;

    probe.project.expect(0, "erase --flow other --force --yes").await;
    assert_eq!(probe.value("select count(*) from mesh.saga_state where key = 'other'").await, "0");
}

/// The row makes both requests use the id that earlier releases derived.
async fn a_flow_of_two_things_is_erased_only_by_its_id(probe: &Probe, replica: &Replica) {
    execute(&probe.pool, "insert into mesh.flow (flow_id, keeps_id) values (mesh.flow_id('mixed'), true)").await;
    begin(probe, replica, "mixed").await;
    replica.expect(202, "/parcels/mixed/weight", &[], json!({ "grams": 1_000 })).await;
    let flow = flow_of(probe, "parcel_weighed", "mixed").await;
    let erase = format!("erase --value {} --force --yes", phone("mixed"));
    let refusal = probe.project.expect(1, &erase).await.err;
    assert!(refusal.contains(&format!("{flow} has probe.order_placed and probe.parcel_weighed")), "{refusal}");
    assert_eq!(probe.value("select count(*) from mesh.saga_state where key = 'mixed'").await, "1");
    probe.project.expect(0, &format!("{erase} --mixed {flow}")).await;
}

/// A new project keeps a key's order across subscribers, so the dead letter of `do-work` holds back `note-weight`.
async fn the_tools_name_the_delivery_that_blocks_a_key(probe: &Probe, replica: &Replica, api: &observer::Api) {
    // The work and the parcel have one flow, as in a mesh that was upgraded meanwhile.
    execute(&probe.pool, "insert into mesh.flow (flow_id, keeps_id) values (mesh.flow_id('held'), true)").await;
    replica.expect(202, "/work", &[], json!({ "id": "held", "how": "reject" })).await;
    replica.expect(202, "/parcels/held/weight", &[], json!({ "grams": 1_000 })).await;
    probe.until("select count(*) from mesh.dead_letter where partition_key = 'held'", 2).await;
    let first = "from mesh.dead_letter where partition_key = 'held' and state = 'dead'";
    let id = probe.value(&format!("select id {first}")).await;
    let event = probe.value(&format!("select event_id {first}")).await;
    let named = format!("waits behind do-work on probe.work_requested.v1 {event} (probe/{id}), which is dead");
    let (_, text) = probe.project.until_printed("flows show held", &named).await;
    assert!(text.contains("blocked deliveries:\n  probe/note-weight on "), "{text}");
    let flow = envelope::ids::flow("held");
    api.until(&format!("flows/{flow}"), |flow| flow["blocked"][0]["blocker"]["event_id"] == event).await;
    api.until_text(&format!("/flows/{flow}"), &[&format!("do-work (probe/{id})</a>"), "which is dead"]).await;

    assert!(text.contains(&format!("an operator can:\n  meshctl dead redrive probe/{id} --because")), "{text}");
    api.until_text(&format!("/dead/probe/{id}"), &["Stack of the last attempt", "at doWork"]).await;
    let summary = api.until("summary", |summary| summary["services"].to_string().contains(r#""parked":1"#)).await;
    assert_eq!(summary["dead_letters"], 1, "the parked delivery is none");
    assert!(!api.text("/").await.contains("Nothing is overdue"));
    probe.project.until_printed("flows list", ", 1 dead letter").await;
}

/// Continues with the blocked key `held`.
async fn an_act_is_queued_behind_the_dead_letter_until_its_redrive(probe: &Probe, api: &observer::Api) {
    const WAITS: &str = "its effect in probe will wait behind do-work";
    let publish = r#"flows publish ParcelWeighed held --data {"grams":2000} --because INC-1 --yes"#;
    let printed = probe.project.expect(0, publish).await;
    assert!(printed.err.contains(WAITS) && printed.out.contains(WAITS), "{printed:?}");
    assert!(printed.out.contains("queued") && !printed.out.contains("applied"), "{printed:?}");

    let act =
        json!({ "flow": "held", "action": "publish", "event": "probe.parcel_weighed", "body": r#"{"grams":3000}"# });
    let path = format!("acts/{}", api.post("acts", &act).await.1["id"].as_str().unwrap());
    api.until_text(&format!("/{path}"), &["Preview", WAITS]).await;
    api.post(&path, &json!({ "reason": "INC-1" })).await;
    api.until_text(&format!("/{path}"), &["Queued", WAITS]).await;

    execute(&probe.pool, "insert into probe_row (kind, key, note) values ('fixed', 'held', 'yes')").await;
    probe.project.expect(0, "dead redrive --service probe --key held --who ann --because INC-2 --yes").await;
    probe.project.until_printed("flows show held", "(INC-2): redriven; attempt 1 had failed").await;
    api.until_text("/flows/held", &["Redriven by ann", "INC-2</span>", "after 1 failed attempt", "the probe refuses"])
        .await;
    let flow = api.viewer().until("flows/held", |flow| flow["redrives"][0]["subscriber"] == "do-work").await;
    assert_eq!(flow["redrives"][0]["reason"], "INC-2", "a viewer sees the reason: {flow}");
    assert!(flow["redrives"][1].is_null(), "the deliveries behind it had not failed: {flow}");
}

#[tokio::test]
async fn a_saga_shows_in_the_tools_meets_its_deadline_and_is_erased() {
    let probe = Probe::new(PG, &["PROBE_CRON"]).await;
    let (replica, database) = tokio::join!(probe.start(), observer::database());
    let (_observer, api) = observer::observe(&probe.nats.url(), None, &database, &observer::TOKENS).await;
    for id in ["late", "other"] {
        begin(&probe, &replica, id).await;
    }
    let join = json!({ "status": "open", "waiting": ["b"], "done": ["a"], "refused": [] });
    let shown = json_in(&probe.project.until_printed("flows show late --json", r#""waiting""#).await.1);
    assert_eq!(shown["sagas"][0]["state"]["parts"], join, "{shown}");
    let (code, text) = probe.project.until_printed("flows show late", "probe/order late, running: {").await;
    assert!(code == 0 && !text.contains(&phone("late")), "{text}");
    let page = format!("flows/{}", flow_of(&probe, "order_placed", "late").await);
    let state =
        |flow: &Value| serde_json::from_str::<Value>(flow["sagas"][0]["state"].as_str().unwrap_or("0")).unwrap();
    api.until(&page, |flow| state(flow) == json!({ "phone": phone("late"), "parts": join })).await;

    expire(&probe, "late").await;
    finish(&replica, "late", "b").await;
    probe.until_stored("late", &format!("{CANCELLED} part_done part_undone")).await;
    api.until(&page, |flow| {
        flow["flow"]["event_count"] == 7 && flow["flow"]["open"] == false && flow["sagas"][0]["ended"] == true
    })
    .await;

    let copies = async |id| {
        let holds = |table| format!("exists (select from mesh.{table} t where strpos(t::text, '{}') > 0)", phone(id));
        probe.value(&format!("select ({})", ["saga_state", "saga_step", "request"].map(holds).join(", "))).await
    };
    assert_eq!(copies("late").await, "(t,t,t)");
    // A published event stays in the outbox until the relay moves it, and `erase` refuses it there as unfinished work.
    probe.until("select count(*) from mesh.outbox where partition_key = 'late'", 0).await;
    probe.project.expect(0, &format!("erase --value {} --yes", phone("late"))).await;
    assert_eq!([copies("late").await, copies("other").await], ["(f,f,f)", "(t,t,t)"]);
    probe.project.expect(1, "flows show late").await;
    a_value_in_different_fields_is_erased_only_in_a_named_one(&probe, &replica).await;
    a_parcel_with_the_key_of_an_order_is_erased_alone(&probe, &replica, &api).await;
    a_state_without_a_flow_is_left_to_the_operator(&probe, &replica).await;
    a_flow_of_two_things_is_erased_only_by_its_id(&probe, &replica).await;
    the_tools_name_the_delivery_that_blocks_a_key(&probe, &replica, &api).await;
    an_act_is_queued_behind_the_dead_letter_until_its_redrive(&probe, &api).await;
    each_cron_run_is_published_once(&probe).await;
}

#[tokio::test]
async fn two_replicas_share_sagas_requests_and_cron() {
    let probe = Probe::new(PSYCOPG, &["PROBE_CRON"]).await;
    let (first, second) = tokio::join!(probe.start(), probe.start());
    let count = std::cell::Cell::new(0);
    let shared = wait::until("steps on both replicas", PATIENCE, || async {
        let id = format!("order-{}", count.replace(count.get() + 1));
        let key = System.draw_id().to_string();
        let key = [("idempotency-key", key.as_str())];
        let order = json!({ "id": id, "phone": "", "wait_ms": 600_000 });
        for replica in [&first, &second] {
            replica.expect(202, "/orders", &key, order.clone()).await;
        }
        tokio::join!(finish(&first, &id, "a"), finish(&second, &id, "b"));
        probe.until_stored(&id, COMPLETED).await;
        let steps = [&first, &second].map(|replica| replica.tap.answered("/mesh/steps/", "").len());
        if steps.contains(&0) { Err(format!("{steps:?}")) } else { Ok(()) }
    });
    shared.await.unwrap();
    each_cron_run_is_published_once(&probe).await;

    let burst = Burst::begin(&probe, &first).await;
    assert!(first.sidecar.shutdown(PATIENCE).await.success());
    first.program.kill9().await;
    burst.finish(&probe, &second).await;
}

/// The saga does not mark `phone` itself, but the event that it consumes does.
#[tokio::test]
async fn the_personal_fields_of_an_ended_saga_expire_until_an_operator_restores_them() {
    for adapter in [PG, PSYCOPG] {
        let probe = Probe::new(adapter, &[]).await;
        let replica = probe.start().await;
        begin(&probe, &replica, "old").await;
        finish(&replica, "old", "b").await;
        probe.until_stored("old", COMPLETED).await;
        assert!(replica.sidecar.shutdown(PATIENCE).await.success());
        replica.program.kill9().await;
        execute(&probe.pool, "update mesh.saga_state set quiet_from = quiet_from - interval '15 days'").await;

        let replica = probe.start().await;
        probe.until("select array(select json_object_keys(state)) from mesh.saga_state", "{parts}").await;
        replica.expect(202, "/work", &[], json!({ "id": "old", "how": "saga" })).await;
        probe.until("select count(*) from probe_row where (kind, key, note) = ('phone', 'old', '')", 1).await;
        finish(&replica, "old", "b").await;
        probe.until("select count(*) from mesh.dead_letter where detail ~ 'personal fields have expired'", 1).await;

        correct(&probe, "old", &["phone"], r#""unknown""#).await;
        probe.project.expect(0, "dead redrive --service probe --key old --because INC-1 --yes").await;
        probe.until("select count(*) from mesh.dead_letter", 0).await;
    }
}
