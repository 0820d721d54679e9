//! `mesh.publish` against `Tx::publish`: the same rows, and the same refusals.

use envelope::{Event, Metadata, ids};
use mesh::testing::{TestBed, message};
use serde_json::{Value, json};
use sqlx::{Acquire, PgConnection};
use uuid::Uuid;

use crate::probe::{AnswerOpened, Answered, Opened, service};
use crate::relay::burst::assert_ordered;
use crate::world::{World, database};

const TYPE: &str = "probe.answered.v1";

/// The id of the event, or the message of a refusal.
async fn publish(db: &mut PgConnection, event: [&str; 3], cause: Option<Value>) -> Result<Uuid, String> {
    let [event_type, key, body] = event;
    let call = sqlx::query_scalar("select mesh.publish($1, $2, $3::json, $4, 'answer-opened@test', revision => 0)");
    call.bind(event_type).bind(key).bind(body).bind(cause).fetch_one(db).await.map_err(|error| {
        let error = error.into_database_error().unwrap();
        assert_eq!(error.code().unwrap(), "22023", "{body}: {error}");
        error.message().to_owned()
    })
}

fn cause(id: u128) -> Value {
    let raw = message(&Opened { id: Uuid::from_u128(1), n: 1 }, Uuid::from_u128(id)).unwrap();
    raw.headers.into_iter().collect()
}

fn with(mut headers: Value, name: &str, value: &str) -> Option<Value> {
    headers[name] = json!(value);
    Some(headers)
}

#[tokio::test]
async fn a_reaction_is_the_row_that_the_runtime_writes() {
    let (ours, theirs) = (database().await, database().await);
    let opened = Opened { id: Uuid::from_u128(1), n: 1 };
    let bed = TestBed::new(service().subscribe(AnswerOpened::always()), ours.pool().clone());
    bed.deliver_message(message(&opened, Uuid::from_u128(7)).unwrap(), false).await;
    let body = serde_json::to_string(&Answered { id: opened.id, n: 1 }).unwrap();
    let mut db = theirs.pool().acquire().await.unwrap();
    publish(&mut db, [TYPE, &opened.key(), &body], Some(cause(7))).await.unwrap();
    let row = "select to_jsonb(o) - 'occurred_at' - 'created_at' from mesh.outbox o";
    let expected: Value = sqlx::query_scalar(row).fetch_one(ours.pool()).await.unwrap();
    assert_eq!(sqlx::query_scalar::<_, Value>(row).fetch_one(&mut *db).await.unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ids_and_order_follow_the_transaction_with_its_savepoints() {
    let world = World::start().await;
    let running = world.run(service()).await;
    let mut tx = world.pool().begin().await.unwrap();
    let first = publish(&mut tx, [TYPE, "k", "{}"], Some(cause(7))).await.unwrap();
    let mut savepoint = tx.begin().await.unwrap();
    publish(&mut savepoint, [TYPE, "k", "{}"], Some(cause(7))).await.unwrap();
    savepoint.rollback().await.unwrap();
    let second = publish(&mut tx, ["probe.answered.v2", "k", "{}"], Some(cause(7))).await.unwrap();
    let other = publish(&mut tx, [TYPE, "k", "{}"], Some(cause(8))).await.unwrap();
    tx.commit().await.unwrap();
    let derived = |cause, ordinal| ids::derive(Uuid::from_u128(cause), "probe/answer-opened", ordinal);
    assert_eq!([first, second, other], [derived(7, 0), ids::of_major(derived(7, 1), 2), derived(8, 0)]);

    world.until_count("select count(*) from mesh.outbox_sent", 3).await;
    let stored = world.stored().await;
    assert_ordered(&stored);
    assert_eq!(stored[1].header("ce-occurrenceid"), derived(7, 1).to_string());
    running.stop().await.unwrap();
}

#[tokio::test]
async fn every_key_gets_the_flow_and_the_subject_that_the_runtime_gives_it() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    let uuid = Uuid::from_u128(0xabc_def << 100 | 17);
    let spellings =
        [uuid.to_string().to_uppercase(), uuid.simple().to_string(), uuid.braced().to_string(), uuid.urn().to_string()];
    // PostgreSQL would take these two for UUIDs.
    let lookalikes =
        [format!("{{{}}}", uuid.simple()), uuid.simple().to_string().replacen("def", "def00-", 1)[2..].to_owned()];
    // Every length, for each way in which SHA-1 pads its last block.
    let names = (1..=128).map(|length| "BK-7Q2X/~!\\'".repeat(11)[..length].to_owned());
    for key in names.chain(spellings).chain(lookalikes) {
        let id = publish(&mut db, [TYPE, &key, "{}"], None).await.unwrap();
        let row = sqlx::query_as("select subject, headers, bucket_group from mesh.outbox where event_id = $1");
        let (subject, headers, group): (String, String, i16) = row.bind(id).fetch_one(&mut *db).await.unwrap();
        let headers: Vec<(String, String)> = serde_json::from_str(&headers).unwrap();
        let lines = headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let read = Metadata::from_headers(lines.chain([("ce-time", "2026-01-31T09:30:00.000Z")])).unwrap();
        assert_eq!((read.correlation_id, &read.key, id.get_version_num()), (ids::flow(&key), &key, 7));
        let bucket = envelope::bucket(&key);
        assert_eq!((subject, u32::from(group.unsigned_abs())), (format!("evt.{TYPE}.{bucket}"), bucket / 4));
    }
}

#[tokio::test]
async fn a_body_is_refused_exactly_when_the_runtime_refuses_it() {
    let nested = |depth: usize| format!("{{\"a\":{}{}}}", "[".repeat(depth - 1), "]".repeat(depth - 1));
    let sized = |bytes: usize| format!("{{\"a\":\"{}\"}}", "é".repeat((bytes - 8) / 2));
    let (deep, deeper, large, larger) = (nested(32), nested(33), sized(61_440), sized(61_442));
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    for (body, cause) in [
        (r#" {"a": [1, {"a": true}, "null"], "": {}} "#, ""),
        (r#"{"a":"\\u0000 \\ud800 \ud83e\udd80 \uD83E\uDD80"}"#, ""),
        (r#"{"a":9007199254740991,"b":-9007199254740991,"c":1e308,"d":9007199254740993.0,"e":1e-99999}"#, ""),
        (&deep, ""),
        (&large, ""),
        ("[]", "not one JSON object"),
        (r#"{"a":[1,{"b":null}]}"#, "null at $.a[1].b"),
        (r#"{"a":{"b":1,"\u0062":2}}"#, "the field $.a.b twice"),
        (r#"{"a":"\\\u0000"}"#, "NUL"),
        (r#"{"a":"\ud83e"}"#, "lone surrogate"),
        (r#"{"\udd80":1}"#, "lone surrogate"),
        (r#"{"a":-9007199254740992}"#, "out of range at $.a"),
        (r#"{"a":1e400}"#, "out of range at $.a"),
        (r#"{"a":1e999999999}"#, "out of range at $.a"),
        (&deeper, "deeper than 32"),
        (&larger, "61442 bytes"),
    ] {
        let is_taken = envelope::profile::check(body.as_bytes()).is_ok() && !body.contains(":null");
        let refusal = publish(&mut db, [TYPE, "k", body], None).await.err().unwrap_or_default();
        assert!(
            refusal.contains(cause) && refusal.is_empty() == is_taken && cause.is_empty() == is_taken,
            "{body}: {refusal}"
        );
    }
}

#[tokio::test]
async fn a_bad_type_key_or_cause_is_refused_by_name() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    let (long, nil) = ("k".repeat(129), Uuid::nil().to_string());
    for (event_type, key, headers, expected) in [
        ("orders.created.v1", "k", None, "the service probe cannot publish an event of the domain orders"),
        ("probe.Answered.v1", "k", None, "is not of the form"),
        ("probe.answered.v01", "k", None, "is not of the form"),
        ("probe.answered.v1\n", "k", None, "is not of the form"),
        (TYPE, "", None, "bad key"),
        (TYPE, "a b", None, "bad key 'a b'"),
        (TYPE, "100%", None, "bad key"),
        (TYPE, "é", None, "bad key"),
        (TYPE, &long, None, "bad key"),
        (TYPE, &nil, None, "is the nil UUID"),
        (TYPE, "k", with(cause(7), "mesh-hops", "32"), "33 hops from"),
        (TYPE, "k", with(cause(7), "mesh-hops", "-1"), "mesh-hops of the cause"),
        (TYPE, "k", with(cause(7), "ce-correlationid", "flow"), "ce-correlationid of the cause"),
        (TYPE, "k", Some(json!({})), "ce-id of the cause"),
        (TYPE, "k", Some(json!([])), "not a JSON object"),
    ] {
        let refusal = publish(&mut db, [event_type, key, "{}"], headers).await.unwrap_err();
        assert!(refusal.starts_with("mesh.publish: ") && refusal.contains(expected), "{refusal}");
    }
    publish(&mut db, [TYPE, "k", "{}"], with(cause(7), "mesh-hops", "31")).await.unwrap();
}
