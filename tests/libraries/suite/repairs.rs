//! Rehearsal, redrive and rebuild.

use rig::execute;
use serde_json::json;

use super::probe::{Probe, Replica};

/// Continues with the dead letter of the key `reject`.
pub(crate) async fn a_rehearsal_commits_nothing_and_a_redrive_once(probe: &Probe) {
    let redrive = "dead redrive --service probe --key reject";
    let failed = probe.project.expect(1, &format!("{redrive} --rehearse")).await.out;
    assert!(failed.contains("the probe refuses"), "{failed}");

    execute(&probe.pool, "insert into probe_row (kind, key, note) values ('fixed', 'reject', 'yes')").await;
    // The dead letter is older than the inbox's retention.
    let expire = "delete from mesh.inbox where event_id in (select event_id from mesh.dead_letter where partition_key = 'reject')
                  and no_effect = 'dead_letter'";
    execute(&probe.pool, expire).await;
    let rehearsed = probe.project.expect(0, &format!("{redrive} --rehearse")).await.out;
    assert!(rehearsed.contains("work_done") || rehearsed.contains("WorkDone"), "{rehearsed}");
    probe.assert_stored("reject", "fixed request | work_requested").await;

    probe.project.expect(0, &format!("{redrive} --yes")).await;
    probe.assert_stored("reject", "fixed request work | work_requested work_done").await;
}

pub(crate) async fn both_versions_are_read_and_rebuilt(probe: &Probe, replica: &Replica) {
    const WEIGHTS: &str =
        "select string_agg(key || '=' || note, ' ' order by key) from probe_row where kind = 'weight'";
    replica.expect(202, "/parcels/dual/weight", &[], json!({ "grams": 3_000 })).await;
    let old =
        r#"select mesh.publish('probe.parcel_weighed.v1', 'old', '{"id": "old", "kilos": 2}', emitter => 'import')"#;
    execute(&probe.pool, old).await;
    probe.until(WEIGHTS, "dual=3000 old=2000").await;
    let versions = "select string_agg(right(event_type, 2) || ' ' || (convert_from(payload, 'utf8')::jsonb - 'id'), ', ' order by seq)
                    from mesh.outbox_sent where partition_key = 'dual'";
    probe.until(versions, r#"v1 {"kilos": 3}, v2 {"grams": 3000}"#).await;

    execute(&probe.pool, "update probe_row set note = 'wrong' where kind = 'weight'").await;
    probe.project.expect(0, "subscribers rebuild probe weights --yes").await;
    assert_eq!(probe.value(WEIGHTS).await, "dual=3000 old=2000");
}
