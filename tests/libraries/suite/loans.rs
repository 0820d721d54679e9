//! The probe's loans, whose call records its result and whose steps run SQL.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use rig::execute;
use serde_json::json;

use super::probe::{Answer, Probe, Replica};

const OFFERED: &str = "loan offer score | loan_asked loan_scored";
const GRANTED: &str = "loan offer score signed | loan_asked loan_scored loan_granted";

/// Asks for a loan under an `Idempotency-Key`, which is the same for the same loan and has the form of a random UUID.
pub(crate) async fn ask(replica: &Replica, id: &str, how: &str) -> Answer {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(id);
    let key = uuid::Builder::from_random_bytes(u128::from(hash).to_be_bytes()).into_uuid().to_string();
    replica.expect(202, "/loans", &[("idempotency-key", &key)], json!({ "id": id, "how": how })).await
}

pub(crate) async fn until_offered(probe: &Probe, id: &str) {
    probe.until_stored(id, OFFERED).await;
}

/// Signs under a key of its own, as a webhook does. `spelled` is the loan's id as the signature has it.
pub(crate) async fn sign(probe: &Probe, replica: &Replica, id: &str, spelled: &str) {
    replica.expect(202, "/signatures", &[], json!({ "id": format!("signature-{id}"), "loan": spelled })).await;
    probe.until_stored(id, GRANTED).await;
    let saga = format!(
        "select (count(*), min(steps), count(quiet_from), (select count(*) from mesh.scheduled where partition_key = '{id}'))
         from mesh.saga_state where lower(key) = lower('{id}')"
    );
    assert_eq!(
        probe.value(&saga).await,
        "(1,2,1,0)",
        "one state after two steps, whose end has cancelled the deadline"
    );
}

/// The loan's id is in capitals, and the signature has it in lower case. Its insurance is a flow of its own.
pub(super) async fn a_webhook_continues_the_flow_and_finds_its_saga(probe: &Probe, replica: &Replica) {
    let id = "0198C0DE-0000-7000-8000-00000000ABCD";
    ask(replica, id, "insured").await;
    until_offered(probe, id).await;
    assert_eq!(probe.value(&format!("select note from probe_row where kind = 'score' and key = '{id}'")).await, "7");
    let flow = id.to_lowercase();
    sign(probe, replica, id, &flow).await;
    let in_flow =
        format!(r#"select count(*) from mesh.outbox_sent where strpos(headers, '"ce-correlationid","{flow}"') > 0"#);
    probe.until(&in_flow, 4).await;
    let linked = format!(
        r#"select count(*) from mesh.outbox_sent where strpos(headers, '"ce-startedby","{flow}"') > 0
           and strpos(headers, '"ce-correlationid","' || left(mesh.flow_id('policy-{id}')::text, 23)) > 0"#
    );
    probe.until(&linked, 1).await;
    assert_eq!(
        probe.value("select string_agg(name, ' ') from mesh.subscriber where next_start_at > '2000-01-01'").await,
        "score-loan"
    );
}

/// How often the loan's call was made.
pub(crate) fn calls(replica: &Replica, id: &str) -> usize {
    replica.tap.answered("/mesh/subscribers/score-loan", &format!(r#""subject":"{id}""#)).len()
}

/// The function for giving up fails until it is fixed. It stores the key that it gets, which the call has put into its error.
pub(super) async fn a_call_that_gave_up_is_not_made_by_a_redrive(probe: &Probe, replica: &Replica) {
    ask(replica, "down", "outage-and-bug").await;
    probe.until("select count(*) from mesh.dead_letter where partition_key = 'down' and state = 'dead'", 1).await;
    probe.assert_stored("down", "loan | loan_asked").await;
    execute(&probe.pool, "insert into probe_row (kind, key, note) values ('fixed', 'down', 'yes')").await;
    probe.project.expect(0, "dead redrive --service probe --key down --yes").await;
    probe.until_stored("down", "fixed loan offer unscored | loan_asked loan_scored").await;
    let with_key_and_error = "select count(*) from probe_row, mesh.outbox_sent
                              where kind = 'unscored' and strpos(convert_from(payload, 'UTF8'), 'down for ' || note) > 0";
    probe.until(with_key_and_error, 1).await;
    assert_eq!(calls(replica, "down"), 1);
}

/// Each handler has written a row and published or scheduled an event before it fails.
pub(super) async fn a_result_or_a_step_commits_with_its_rows_or_not_at_all(probe: &Probe, replica: &Replica) {
    for (id, left) in [("record", "loan | loan_asked"), ("step", "loan score | loan_asked loan_scored")] {
        ask(replica, id, id).await;
        probe
            .until(&format!("select count(*) from mesh.dead_letter where partition_key = '{id}' and state = 'dead'"), 1)
            .await;
        probe.assert_stored(id, left).await;
        let of_saga = format!(
            "select count(*) from (select key from mesh.saga_state union all select partition_key from mesh.scheduled) _ where key = '{id}'"
        );
        assert_eq!(probe.value(&of_saga).await, "0", "{id}");
        execute(&probe.pool, &format!("insert into probe_row (kind, key, note) values ('fixed', '{id}', 'yes')")).await;
        probe.project.expect(0, &format!("dead redrive --service probe --key {id} --yes")).await;
        probe.until_stored(id, &format!("fixed {OFFERED}")).await;
    }
    let subject = r#""subject":"record""#;
    assert_eq!(calls(replica, "record"), 1, "the redrive has used the stored result");
    for path in ["/mesh/results/score-loan", "/mesh/subscribers/loan-on-loan-scored"] {
        let (repeated, _) = replica.tap.answered(path, subject).pop().unwrap();
        assert!(replica.tap.send(repeated).await.unwrap().status().is_success(), "{path}");
    }
    probe.assert_stored("record", &format!("fixed {OFFERED}")).await;
}
