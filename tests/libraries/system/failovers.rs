//! A failover that loses commits, on each library.

use rig::execute;
use serde_json::json;

use crate::suite::bursts::Burst;
use crate::suite::orders::{CANCELLED, begin, expire, finish};
use crate::suite::probe::Probe;
use crate::suite::{Adapter, PG, PSYCOPG, acts, loans};

/// The states, deadlines and rows of all keys but `drift`, whose redo publishes another event than its request did.
const STORED: &str = "select ((select jsonb_object_agg(key, state) from mesh.saga_state where key <> 'drift'),
                              (select array_agg(partition_key order by partition_key) from mesh.scheduled where partition_key <> 'drift'),
                              (select array_agg((kind, key, note) order by kind, key) from probe_row where key <> 'drift'))";

async fn lost_work_is_redone_and_goes_on(adapter: Adapter) {
    let probe = Probe::new(adapter, &[]).await;
    let replica = probe.start().await;
    probe.until("select count(checkpoint) from mesh.history", 1).await;
    execute(&probe.pool, "alter table probe_row add at timestamptz default coalesce(mesh.original_time(), now())")
        .await;
    let standby = probe.postgres.replica().await.unwrap();
    probe.postgres.leave_behind(&standby).await.unwrap();
    let burst = Burst::begin(&probe, &replica).await;
    for id in ["open", "late"] {
        begin(&probe, &replica, id).await;
    }
    // An operator takes part `a` back. Without that, the redone part `b` would complete the order.
    let parts = r#"{"status":"open","waiting":["a","b"],"done":[],"refused":[]}"#;
    acts::correct(&probe, "open", &["parts"], parts).await;
    finish(&replica, "open", "b").await;
    probe.until("select state::jsonb #> '{parts,done}' from mesh.saga_state where key = 'open'", r#"["b"]"#).await;
    expire(&probe, "late").await;
    replica.expect(202, "/parcels/parcel/weight", &[], json!({ "grams": 1_000 })).await;
    probe.until_stored("parcel", "weight | parcel_weighed parcel_weighed").await;
    let reply = loans::ask(&replica, "loan", "insured").await;
    loans::ask(&replica, "down", "outage").await;
    probe.until_stored("down", "loan offer unscored | loan_asked loan_scored").await;
    loans::ask(&replica, "drift", "drift").await;
    for id in ["loan", "drift"] {
        loans::until_offered(&probe, id).await;
    }
    probe.until("select count(*) from mesh.outbox", 0).await;
    let before = probe.value(STORED).await;
    let lost_at = probe.value("select now()").await;

    probe.postgres.fail_over(standby).await.unwrap();
    probe.until("select count(recovered_at) from mesh.history", 1).await;
    probe.until(STORED, before).await;
    probe.assert_stored("policy-loan", "| loan_insured").await;
    assert_eq!(loans::calls(&replica, "down"), 1, "a call that gave up is not made again");
    // The offer has published nothing, so it has no original time.
    let dated =
        format!("select string_agg(kind, ' ' order by kind) from probe_row where key = 'loan' and at < '{lost_at}'");
    assert_eq!(probe.value(&dated).await, "loan score");
    let letters =
        "select string_agg(distinct partition_key || ' ' || reason, ', ') from mesh.dead_letter where state = 'dead'";
    assert_eq!(probe.value(letters).await, "drift diverged");
    assert_eq!(probe.value("select count(*) from probe_row where kind = 'loan' and key = 'drift'").await, "0");

    probe.until("select mesh.awaits_recovery()", false).await;
    let retried = loans::ask(&replica, "loan", "insured").await;
    assert_eq!((&retried.body, retried.header("idempotency-replayed")), (&reply.body, "true"));
    loans::sign(&probe, &replica, "loan", "loan").await;
    finish(&replica, "open", "a").await;
    probe.until_stored("open", "| order_placed part_done part_done part_done order_completed").await;
    probe.assert_stored("late", CANCELLED).await;
    burst.finish(&probe, &replica).await;
}

#[tokio::test]
async fn requests_results_and_sagas_that_a_failover_lost_are_redone_in_typescript() {
    lost_work_is_redone_and_goes_on(PG).await;
}

#[tokio::test]
async fn requests_results_and_sagas_that_a_failover_lost_are_redone_in_python() {
    lost_work_is_redone_and_goes_on(PSYCOPG).await;
}
