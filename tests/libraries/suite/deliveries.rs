//! The checks of a delivery's transaction that every adapter has to pass.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use rig::{PATIENCE, SECRET, execute};
use sagamesh_testkit::wait;
use serde_json::Value;
use sha2::Sha256;
use sqlx::{Postgres, Transaction};

use super::probe::{Probe, Replica};
use super::requests::{DONE_ONCE, work};
use super::tap::Posted;

/// Stops a transaction at the step that ends its key, during a [`Pause`]. At `commit` and `request` it is inside its commit, which then
/// succeeds unreported. Each statement commits alone, so that none holds two locks that the running sidecar needs.
const TRIGGERS: [&str; 5] = [
    "create function pause() returns trigger language plpgsql as $$
     begin
         perform pg_advisory_xact_lock_shared(42);
         return new;
     end $$",
    "create trigger write before insert on probe_row
     for each row when (new.kind = 'work' and new.key like '%@write') execute function pause()",
    "create trigger publish before insert on mesh.outbox
     for each row when (new.event_type ~ 'work_done' and new.partition_key like '%@publish') execute function pause()",
    "create constraint trigger commit after insert on probe_row initially deferred
     for each row when (new.kind = 'work' and new.key like '%@commit') execute function pause()",
    "create constraint trigger request after insert on probe_row initially deferred
     for each row when (new.kind = 'request' and new.key like '%@request') execute function pause()",
];
pub(crate) const PAUSED: &str = "select count(*) from pg_stat_activity where wait_event = 'advisory'";

/// Lets the checks pause transactions. The schema is then no longer plain.
pub(crate) async fn prepare(probe: &Probe) {
    for statement in TRIGGERS {
        execute(&probe.pool, statement).await;
    }
}

/// Holds the lock that the triggers wait for.
pub(super) struct Pause(Transaction<'static, Postgres>);

impl Pause {
    pub(super) async fn begin(probe: &Probe) -> Self {
        let mut lock = probe.pool.begin().await.unwrap();
        sqlx::query("select pg_advisory_xact_lock(42)").execute(&mut *lock).await.unwrap();
        Self(lock)
    }

    pub(super) async fn end(self) {
        self.0.rollback().await.unwrap();
    }
}

/// Of the probe's 16 connections, two are left to requests and two to other subscribers.
pub(crate) async fn slow_keys_leave_connections_and_doctor_names_them(probe: &Probe, replica: &Replica) {
    let keys = Vec::from_iter((0..20).map(|number| format!("slow-{number}@write")));
    let pause = Pause::begin(probe).await;
    for key in &keys {
        replica.expect(202, "/work", &[], work(key, "ok")).await;
    }
    probe.until(PAUSED, 12).await;
    super::orders::begin(probe, replica, "beside-slow").await;
    probe.project.until_printed("doctor", "12 for do-work").await;
    assert!(replica.sidecar.log_tail(50).contains("the pool is full"));
    assert_eq!(probe.value(PAUSED).await, "12");
    pause.end().await;
    for key in &keys {
        probe.until_stored(key, DONE_ONCE).await;
    }
}

fn first_delivery(replica: &Replica) -> Posted {
    replica.tap.answered("/mesh/subscribers/do-work", r#""subject":"first""#).remove(0).0
}

pub(crate) async fn a_duplicate_has_no_effect(probe: &Probe, replica: &Replica) {
    let answer = replica.tap.send(first_delivery(replica)).await.unwrap();
    assert!(answer.status().is_success(), "{answer:?}");
    probe.assert_stored("first", DONE_ONCE).await;
}

/// Each handler has written a row and published an event before it fails.
pub(crate) async fn a_failure_after_a_write_leaves_nothing(probe: &Probe, replica: &Replica) {
    for how in ["throw", "reject", "swallow", "invalid"] {
        replica.expect(202, "/work", &[], work(how, how)).await;
    }
    for (key, holds) in [
        ("throw", "reason = 'attempts_exhausted' and attempts = 2"),
        ("reject", "reason = 'rejected' and attempts = 1 and detail ~ 'the probe refuses'"),
        ("swallow", "state = 'dead'"),
        ("invalid", "state = 'dead'"),
    ] {
        let letter = format!("from mesh.dead_letter where partition_key = '{key}'");
        probe.until(&format!("select count(*) {letter}"), 1).await;
        let shown = probe.value(&format!("select (reason, attempts, detail) {letter}")).await;
        assert_eq!(probe.value(&format!("select {holds} {letter}")).await, "true", "{key}: {shown}");
        probe.assert_stored(key, "request | work_requested").await;
        let answers = replica.tap.answered("do-work", &format!(r#""subject":"{key}""#));
        assert!(answers.iter().all(|(_, status)| !status.is_success()), "{answers:?}");
    }
}

/// Continues with the dead letters of those failures.
pub(crate) async fn a_dead_letter_shows_the_stack_of_its_handler(probe: &Probe) {
    for key in ["throw", "reject"] {
        let id = probe.value(&format!("select id from mesh.dead_letter where partition_key = '{key}'")).await;
        let shown = probe.project.expect(0, &format!("dead show probe/{id}")).await.out;
        let mut stack = shown.lines().skip_while(|line| *line != "stack of the last attempt:");
        assert!(stack.any(|frame| frame.contains("main.py:") || frame.contains("at doWork")), "{shown}");
    }
}

/// Publishes twelve events in one commit, of which the sixth is handled as `how` says. Returns the prefix of their keys, once the sixth
/// has come in a list and, if one `must_commit`, a batch has committed. Timing decides what the sidecar puts together, and a stall
/// ends a batch, so that may take several rounds.
async fn publish_batch(probe: &Probe, replica: &Replica, how: &str, must_commit: bool) -> String {
    let round = std::cell::Cell::new(0);
    let batched = wait::until("a batch", PATIENCE, || async {
        let prefix = format!("batch-{how}-{}", round.replace(round.get() + 1));
        publish_twelve(probe, &prefix, how).await;
        if !has_come_in_list(replica, &format!("{prefix}-6")) {
            return Err("it came alone");
        }
        let shared = format!("select count(distinct xmin::text) < 12 from probe_row where key like '{prefix}-%'");
        if !must_commit || probe.value(&shared).await == "true" { Ok(prefix) } else { Err("each ran alone") }
    });
    batched.await.unwrap()
}

/// Returns once all twelve are settled.
async fn publish_twelve(probe: &Probe, prefix: &str, how: &str) {
    let publish = "select mesh.publish('probe.batch_requested.v1', id, json_build_object('id', id, 'how', how), emitter => 'import')
                   from (select $1 || '-' || n, case n when 6 then $2 else 'ok' end from generate_series(1, 12) n) _ (id, how)";
    sqlx::query(publish).bind(prefix).bind(how).execute(&probe.pool).await.unwrap();
    let settled = format!(
        "(select count(distinct key) from probe_row where key like '{prefix}-%')
         + (select count(*) from mesh.dead_letter where partition_key like '{prefix}-%')"
    );
    probe.until(&settled, 12).await;
}

/// Whether the sidecar has posted a list with a key that begins with `prefix`.
fn has_come_in_list(replica: &Replica, prefix: &str) -> bool {
    let is_list = |posted: &Posted| serde_json::from_str::<Vec<Value>>(&posted.body).is_ok_and(|list| list.len() > 1);
    replica.tap.answered("do-batch", &format!(r#""subject":"{prefix}"#)).iter().any(|(posted, _)| is_list(posted))
}

/// Makes each handler note the tenant that it finds, and then set its own. The key that ends with `@conflict-6` loses seven
/// conflicts first, which is more than its attempts and than the sidecar's immediate reruns.
const LEAVE_STATE: &str = "
    create sequence conflicts;
    create function leave_state() returns trigger language plpgsql as $$
    begin
        if new.key like '%@conflict-6' and nextval('conflicts') <= 7 then
            raise serialization_failure;
        end if;
        new.note := concat_ws(' ', 'found', nullif(current_setting('app.tenant', true), ''));
        perform set_config('app.tenant', new.key, true);
        return new;
    end $$;
    create trigger leave_state before insert on probe_row
    for each row when (new.kind = 'work' and new.key like 'batch-stateful%') execute function leave_state()";

/// The subscriber `do-batch` runs alone afterwards.
pub(crate) async fn a_schema_that_is_not_plain_ends_batches(probe: &Probe, replica: &Replica) {
    execute(&probe.pool, LEAVE_STATE).await;
    let round = std::cell::Cell::new(0);
    let refused = wait::until("a list", PATIENCE, || async {
        publish_twelve(probe, &format!("batch-stateful-{}", round.replace(round.get() + 1)), "ok").await;
        if has_come_in_list(replica, "batch-stateful") { Ok(()) } else { Err("each came alone") }
    });
    refused.await.unwrap();
    let listed = probe.project.expect(0, "subscribers list probe").await.out;
    assert!(listed.contains("leave_state"), "{listed}");

    publish_twelve(probe, "batch-stateful@conflict", "ok").await;
    // It has counted as settled while it was parked.
    probe.until_stored("batch-stateful@conflict-6", "work | batch_requested work_done").await;
    assert!(!has_come_in_list(replica, "batch-stateful@conflict"));
    let found = "select string_agg(distinct note, ', ') from probe_row where key like 'batch-stateful%'";
    assert_eq!(probe.value(found).await, "found", "a handler has seen the session of another");
}

pub(crate) async fn a_bad_delivery_does_not_fail_its_batch(probe: &Probe, replica: &Replica) {
    let prefix = publish_batch(probe, replica, "ok", true).await;
    assert_eq!(probe.value(&format!("select count(*) from probe_row where key like '{prefix}-%'")).await, "12");
    let (repeated, _) = replica.tap.answered("do-batch", &format!(r#""subject":"{prefix}-6""#)).remove(0);
    assert!(replica.tap.send(repeated).await.unwrap().status().is_success());
    probe.assert_stored(&format!("{prefix}-6"), "work | batch_requested work_done").await;

    for how in ["throw", "swallow"] {
        let prefix = publish_batch(probe, replica, how, false).await;
        for n in 1..=12 {
            let expected = if n == 6 { "| batch_requested" } else { "work | batch_requested work_done" };
            probe.assert_stored(&format!("{prefix}-{n}"), expected).await;
        }
    }
    // Each event of a batch has its own delivery as its cause.
    let crossed = "select count(*) from mesh.outbox_sent done join mesh.outbox_sent cause using (partition_key)
                   where done.event_type ~ 'work_done' and cause.event_type ~ 'batch_requested'
                     and strpos(done.headers, cause.event_id::text) = 0";
    assert_eq!(probe.value(crossed).await, "0");
}

/// The failure counts as the first of two attempts. A stall rolls any batch back, so that may take several rounds.
pub(crate) async fn an_early_failure_leaves_its_batch(probe: &Probe, replica: &Replica) {
    let round = std::cell::Cell::new(0);
    let left = wait::until("a failure that leaves its batch", PATIENCE, || async {
        let prefix = format!("batch-early-{}", round.replace(round.get() + 1));
        publish_twelve(probe, &prefix, "early").await;
        let posts = |n| replica.tap.answered("do-batch", &format!(r#""subject":"{prefix}-{n}""#)).len();
        let posts: Vec<usize> = (1..=12).map(posts).collect();
        let key = format!("{prefix}-6");
        let has_left = has_come_in_list(replica, &key) && posts == [1, 1, 1, 1, 1, 2, 1, 1, 1, 1, 1, 1];
        if has_left { Ok(key) } else { Err(format!("the posts of each: {posts:?}")) }
    });
    let key = left.await.unwrap();
    let letter = format!("select (reason, attempts) from mesh.dead_letter where partition_key = '{key}'");
    assert_eq!(probe.value(&letter).await, "(attempts_exhausted,2)");
    probe.assert_stored(&key, "| batch_requested").await;
}

/// The request with another body and an earlier time, signed as Standard Webhooks specifies.
fn signed(mut posted: Posted, body: String, seconds_earlier: i64) -> Posted {
    let header = |name| posted.headers[name].to_str().unwrap();
    let time = header("webhook-timestamp").parse::<i64>().unwrap() - seconds_earlier;
    let mut mac = Hmac::<Sha256>::new_from_slice(&STANDARD.decode(&SECRET["whsec_".len()..]).unwrap()).unwrap();
    mac.update(format!("{}.{time}.{body}", header("webhook-id")).as_bytes());
    let signature = format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()));
    posted.headers.insert("webhook-signature", signature.parse().unwrap());
    posted.headers.insert("webhook-timestamp", time.into());
    Posted { body, ..posted }
}

pub(super) async fn only_signed_requests_are_served(replica: &Replica) {
    let status = async |posted| replica.tap.send(posted).await.unwrap().status();
    for posted in [first_delivery(replica), replica.tap.answered("/mesh/steps/", "").remove(0).0] {
        // The spaces are lost on a program that verifies what its JSON parser has read.
        let spaced = format!("  {}\n", posted.body);
        assert!(status(signed(posted.clone(), spaced.clone(), 0)).await.is_success(), "{}", posted.path);
        assert_eq!(status(Posted { body: spaced, ..posted.clone() }).await, 401, "changed, to {}", posted.path);
        assert_eq!(status(signed(posted.clone(), posted.body.clone(), 3_600)).await, 401, "old, to {}", posted.path);
    }
    for path in [
        "subscribers/do-work",
        "steps/order-on-part-done",
        "operations/request-work",
        "resets/weights",
        "health/program",
    ] {
        replica.expect(401, &format!("/mesh/{path}"), &[], work("unsigned", "ok")).await;
    }
}

pub(super) async fn a_kill_at_any_step_has_one_effect(probe: &Probe, replica: &mut Replica) {
    let pause = Pause::begin(probe).await;
    let key = [("idempotency-key", "1c0ffee0-40d5-43dd-bc93-6894a57f9324")];
    let keys = ["killed@write", "killed@publish", "killed@commit", "killed@request"];
    for id in &keys[..3] {
        replica.expect(202, "/work", &[], work(id, "ok")).await;
    }
    let (unanswered, ()) = tokio::join!(replica.try_post("/work", &key, work(keys[3], "ok")), async {
        probe.until(PAUSED, keys.len()).await;
        replica.program.kill9().await;
    });
    assert!(unanswered.is_err(), "{unanswered:?}");
    pause.end().await;
    // Until the killed request has committed, its key is still in use.
    probe.until(&format!("select count(*) from probe_row where kind = 'request' and key = '{}'", keys[3]), 1).await;
    replica.program = probe.start_program(replica.address()).await;

    let retried = replica.expect(202, "/work", &key, work(keys[3], "ok")).await;
    assert_eq!(retried.header("idempotency-replayed"), "true");
    for id in keys {
        probe.until_stored(id, DONE_ONCE).await;
    }
    probe.until("select count(*) from mesh.delivery_attempt", 0).await;
    assert_eq!(probe.value("select count(*) from mesh.dead_letter where partition_key ~ 'killed'").await, "0");
}

/// One connection is in a transaction, and the pool's others are idle.
pub(super) async fn lost_connections_are_replaced(probe: &Probe, replica: &Replica) {
    let mut pause = Pause::begin(probe).await;
    replica.expect(202, "/work", &[], work("cut@publish", "ok")).await;
    probe.until(PAUSED, 1).await;
    let cut = "select pg_terminate_backend(pid, 120000) from pg_stat_activity
               where usename = current_user and backend_type = 'client backend' and pid <> pg_backend_pid()";
    sqlx::query(cut).execute(&mut *pause.0).await.unwrap();
    pause.end().await;
    probe.until_stored("cut@publish", DONE_ONCE).await;
    let answers = replica.tap.answered("do-work", r#""subject":"cut@publish""#);
    assert!(answers.iter().all(|(_, status)| status.is_success() || *status == 503), "{answers:?}");
    assert!(replica.program.is_running());
}
