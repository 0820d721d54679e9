//! The probe's saga `order`, a join of two parts with a deadline, and its cron schedule.

use rig::{PATIENCE, execute, json_in, observer};
use serde_json::{Value, json};
use testkit::wait;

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

/// A new project keeps a key's order across subscribers, so the dead letter of `do-work` holds back `note-weight`.
async fn the_tools_name_the_delivery_that_blocks_a_key(probe: &Probe, replica: &Replica, api: &observer::Api) {
    replica.expect(202, "/work", &[], json!({ "id": "held", "how": "reject" })).await;
    replica.expect(202, "/parcels/held/weight", &[], json!({ "grams": 1_000 })).await;
    probe.until("select count(*) from mesh.dead_letter where partition_key = 'held'", 2).await;
    let first = "from mesh.dead_letter where partition_key = 'held' and state = 'dead'";
    let (id, event) =
        (probe.value(&format!("select id {first}")).await, probe.value(&format!("select event_id {first}")).await);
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
    api.until_text("/flows/held", &["by ann, because: INC-2", "after 1 failed attempt", "the probe refuses"]).await;
    let flow = api.viewer().until("flows/held", |flow| flow["redrives"][0]["subscriber"] == "do-work").await;
    assert!(flow["redrives"][0]["who"].is_null(), "{flow}");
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
    let page = format!("flows/{}", envelope::ids::flow("late"));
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
        let (key, order) = ([("idempotency-key", id.as_str())], json!({ "id": id, "phone": "", "wait_ms": 600_000 }));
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
