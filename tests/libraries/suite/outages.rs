//! The outages of a database that take no waiting, which every adapter has to pass.

use rig::PATIENCE;
use sagamesh_testkit::{Direction, wait};
use serde_json::Value;
use sqlx::{Connection, PgConnection, PgExecutor};

use super::Adapter;
use super::deliveries::{PAUSED, Pause};
use super::probe::{Probe, Replica};
use super::requests::{DONE_ONCE, work};

/// The rows and events of a key whose imported event has had one effect.
pub(crate) const IMPORTED_ONCE: &str = "work | batch_requested work_done";

/// Publishes an event for each key, without the program.
pub(crate) async fn import(database: impl PgExecutor<'_>, keys: &[&str]) {
    let publish = "select mesh.publish('probe.batch_requested.v1', id, json_build_object('id', id, 'how', 'ok'), emitter => 'import')
                   from unnest($1::text[]) as id";
    sqlx::query(publish).bind(keys).execute(database).await.unwrap();
}

/// Checks that the program has answered for the key, and only ever its first attempt.
pub(crate) async fn assert_no_attempt_used(replica: &Replica, key: &str) {
    let subject = format!(r#""subject":"{key}""#);
    let answers = wait::until(key, PATIENCE, || async {
        Some(replica.tap.answered("/subscribers/", &subject)).filter(|answers| !answers.is_empty()).ok_or("no answer")
    });
    for (posted, status) in answers.await.unwrap() {
        // A list has only first attempts.
        let event: Value = serde_json::from_str(&posted.body).unwrap();
        assert!(event.is_array() || event["attempt"] == 1, "{event}");
        assert!(status.is_success() || status == 503, "{key}: {status}");
    }
}

/// Waits until the replica is unready for this reason, and checks that nothing would restart its program.
pub(crate) async fn until_unable(replica: &Replica, reason: &str) {
    replica.until_served("/readyz", 503, "the program cannot work").await;
    replica.until_served("/readyz", 503, reason).await;
    assert_eq!(replica.get_of_sidecar("/livez?of=program").await.unwrap().0, 200);
}

/// A running probe whose program has started before it could reach its database.
pub(crate) async fn started_without_a_database(adapter: Adapter) -> (Probe, Replica) {
    let probe = Probe::new(adapter, &[]).await;
    probe.link.refuse().await;
    let replica = probe.start().await;
    until_unable(&replica, "").await;
    probe.link.heal().await.unwrap();
    replica.until_served("/readyz", 200, "").await;
    (probe, replica)
}

pub(crate) async fn short_ones_use_no_attempt(probe: &Probe, replica: &Replica) {
    a_cut_reply_has_one_effect(probe, replica).await;
    a_crash_of_the_server_is_survived(probe, replica).await;
    assert!(replica.program.is_running());
}

/// The outages that the server reports with an error of a statement.
pub(crate) async fn reported_ones_use_no_attempt(probe: &Probe, replica: &Replica) {
    a_panic_in_a_commit_is_an_outage(probe, replica).await;
    a_read_only_database_is_waited_for(probe, replica).await;
    assert!(replica.program.is_running());
}

/// Cuts the reply to the statement that is paused, which has then succeeded.
async fn cut_reply(probe: &Probe, pause: Pause) {
    probe.until(PAUSED, 1).await;
    probe.link.cut_after(Direction::ToClient, 3);
    pause.end().await;
}

async fn a_cut_reply_has_one_effect(probe: &Probe, replica: &Replica) {
    for key in ["torn@publish", "torn@commit"] {
        let pause = Pause::begin(probe).await;
        replica.expect(202, "/work", &[], work(key, "ok")).await;
        cut_reply(probe, pause).await;
        probe.until_stored(key, DONE_ONCE).await;
    }
    // With a key, a second run finds out that the commit has succeeded. Without one, only the client can.
    let keyed = [("idempotency-key", "2c0ffee0-40d5-43dd-bc93-6894a57f9324")];
    for (key, headers) in [("keyed@request", &keyed[..]), ("torn@request", &[])] {
        let pause = Pause::begin(probe).await;
        let (answer, ()) = tokio::join!(replica.try_post("/work", headers, work(key, "ok")), cut_reply(probe, pause));
        let answer = answer.unwrap();
        assert!(answer.status == 202 || (answer.status == 503 && headers.is_empty()), "{answer:?}");
        probe.until_stored(key, DONE_ONCE).await;
    }
    for key in ["torn@publish", "torn@commit"] {
        assert_no_attempt_used(replica, key).await;
        probe.assert_stored(key, DONE_ONCE).await;
    }
}

async fn a_crash_of_the_server_is_survived(probe: &Probe, replica: &Replica) {
    let pause = Pause::begin(probe).await;
    let keys = ["crashed@write", "crashed@commit"];
    for key in keys {
        replica.expect(202, "/work", &[], work(key, "ok")).await;
    }
    tokio::join!(replica.expect(503, "/work", &[], work("crashed@request", "ok")), async {
        probe.until(PAUSED, 3).await;
        probe.postgres.kill9().await;
    });
    drop(pause);
    probe.postgres.restart().await.unwrap();
    for key in keys {
        probe.until_stored(key, DONE_ONCE).await;
        assert_no_attempt_used(replica, key).await;
    }
    probe.assert_stored("crashed@request", "|").await;
}

/// Ends the pause when the paused commit can no longer write the log, so that the server panics. Waits until it is back.
async fn fail_flush(probe: &Probe, pause: Pause) {
    probe.until(PAUSED, 1).await;
    // The server runs the command, because only its own account may limit its processes.
    let forbid_writes = "copy (select pid from pg_stat_activity where wait_event = 'advisory')
                         to program 'xargs -I {} prlimit --pid {} --core=0 --fsize=0'";
    let mut witness = probe.pool.acquire().await.unwrap().detach();
    probe.postgres.execute(forbid_writes).await.unwrap();
    drop(pause);
    let ended = sqlx::query("select pg_sleep(120)").execute(&mut witness).await;
    assert!(ended.is_err(), "the server has not panicked");
    let recovered = wait::until("the server's recovery", PATIENCE, || async {
        // A connection of the pool may still answer, because the server ends its processes one by one.
        let mut fresh = PgConnection::connect(&probe.database()).await.map_err(|error| error.to_string())?;
        let awaits = sqlx::query_scalar("select mesh.awaits_recovery()").fetch_one(&mut fresh).await;
        if matches!(awaits, Ok(false)) { Ok(()) } else { Err(format!("{awaits:?}")) }
    });
    recovered.await.unwrap();
}

async fn a_panic_in_a_commit_is_an_outage(probe: &Probe, replica: &Replica) {
    let pause = Pause::begin(probe).await;
    tokio::join!(replica.expect(503, "/work", &[], work("panic@request", "ok")), fail_flush(probe, pause));
    probe.assert_stored("panic@request", "|").await;

    let pause = Pause::begin(probe).await;
    import(&probe.pool, &["panic@commit"]).await;
    fail_flush(probe, pause).await;
    probe.until_stored("panic@commit", IMPORTED_ONCE).await;
    assert_no_attempt_used(replica, "panic@commit").await;
}

/// The setting holds for new connections, as long as they last. So the program has to replace them to recover.
async fn a_read_only_database_is_waited_for(probe: &Probe, replica: &Replica) {
    let mut writer = probe.pool.acquire().await.unwrap();
    probe.postgres.execute("alter database probe set default_transaction_read_only = on").await.unwrap();
    probe.link.reset();
    import(&mut *writer, &["read-only"]).await;
    until_unable(replica, "read-only").await;
    replica.expect(503, "/work", &[], work("refused", "ok")).await;
    let findings = probe.project.expect(1, "doctor").await.out;
    assert!(findings.contains("program: the program cannot work") && findings.contains("read-only"), "{findings}");
    assert!(findings.contains(concat!("ok       library of probe: ", env!("CARGO_PKG_VERSION"))), "{findings}");

    probe.postgres.execute("alter database probe reset default_transaction_read_only").await.unwrap();
    probe.until_stored("read-only", IMPORTED_ONCE).await;
    assert_no_attempt_used(replica, "read-only").await;
    replica.until_served("/readyz", 200, "").await;
}
