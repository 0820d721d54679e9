//! The SQL function `mesh.publish` writes the same rows, and refuses the same input, as `Tx::publish`.

mod libraries;
mod plain;

use envelope::{Event, Metadata, RawMessage, bucket, ids, peek};
use sagamesh::Subscriber;
use sagamesh::testing::{TestBed, message};
use serde_json::{Value, json};
use sqlx::{Acquire, PgConnection};
use uuid::Uuid;

use crate::fixtures::order::assert_ordered;
use crate::fixtures::schedules::AnswerLater;
use crate::probe::{AnswerOpened, Answered, Opened, service};
use crate::world::{World, database, execute};

const TYPE: &str = "probe.answered.v1";

/// Calls `mesh.publish`. Returns the event's id, or the error message.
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
async fn mesh_publish_writes_the_same_row_as_the_runtime() {
    let ours = database().await;
    let theirs = database().await;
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
async fn every_key_gets_the_same_flow_and_subject_as_in_the_runtime() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    let uuid = Uuid::from_u128(0xabc_def << 100 | 17);
    let spellings =
        [uuid.to_string().to_uppercase(), uuid.simple().to_string(), uuid.braced().to_string(), uuid.urn().to_string()];
    // PostgreSQL would parse these two as UUIDs.
    let lookalikes =
        [format!("{{{}}}", uuid.simple()), uuid.simple().to_string().replacen("def", "def00-", 1)[2..].to_owned()];
    // Keys of every length, to cover each way in which SHA-1 pads its last block.
    let names = (1..=128).map(|length| "BK-7Q2X/~!\\'".repeat(11)[..length].to_owned());
    for key in names.chain(spellings).chain(lookalikes) {
        let id = publish(&mut db, [TYPE, &key, "{}"], None).await.unwrap();
        let row = sqlx::query_as("select subject, headers, bucket_group from mesh.outbox where event_id = $1");
        let (subject, headers, group): (String, String, i16) = row.bind(id).fetch_one(&mut *db).await.unwrap();
        let headers: Vec<(String, String)> = serde_json::from_str(&headers).unwrap();
        let lines = headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let read = Metadata::from_headers(lines.chain([("ce-time", "2026-01-31T09:30:00.000Z")])).unwrap();
        assert!(ids::is_flow_of(read.correlation_id, &key), "{key}");
        assert_eq!((&read.key, id.get_version_num()), (&key, 7));
        let bucket = bucket(&key);
        assert_eq!((subject, u32::from(group.unsigned_abs())), (format!("evt.{TYPE}.{bucket}"), bucket / 4));
    }
}

#[tokio::test]
async fn a_body_is_refused_exactly_when_the_runtime_refuses_it() {
    let nested = |depth: usize| format!("{{\"a\":{}{}}}", "[".repeat(depth - 1), "]".repeat(depth - 1));
    let sized = |bytes: usize| format!("{{\"a\":\"{}\"}}", "é".repeat((bytes - 8) / 2));
    let deep = nested(32);
    let deeper = nested(33);
    let large = sized(61_440);
    let larger = sized(61_442);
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
    let long = "k".repeat(129);
    let nil = Uuid::nil().to_string();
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
        (TYPE, "k", with(cause(7), "ce-correlationid", &nil), "ce-correlationid of the cause is the nil UUID"),
        (TYPE, "k", Some(json!({ "ce-id": "A 17" })), "ce-source of the cause is missing"),
        (TYPE, "k", Some(json!({})), "ce-id of the cause"),
        (TYPE, "k", Some(json!([])), "not a JSON object"),
    ] {
        let refusal = publish(&mut db, [event_type, key, "{}"], headers).await.unwrap_err();
        assert!(refusal.starts_with("mesh.publish: ") && refusal.contains(expected), "{refusal}");
    }
    publish(&mut db, [TYPE, "k", "{}"], with(cause(7), "mesh-hops", "31")).await.unwrap();
}

/// CloudEvents without data, each as its attributes.
fn cloud_events() -> Vec<Value> {
    let uuid = Uuid::from_u128(0xabc << 100 | 7);
    let nil = Uuid::nil();
    let variants = [
        json!({}),
        json!({ "id": uuid }),
        json!({ "id": uuid, "source": "/shop/ü 2" }),
        json!({ "id": uuid.urn().to_string(), "source": "urn:mesh:probe" }),
        json!({ "id": nil }),
        json!({ "id": "20% \"off\" é", "source": "/a%ffb" }),
        json!({ "id": "v2", "occurrenceid": uuid }),
        json!({ "id": uuid, "occurrenceid": "A 17" }),
        json!({ "id": uuid, "occurrenceid": nil, "correlationid": nil }),
        json!({ "id": 17, "correlationid": "BK-7Q2X" }),
        json!({ "correlationid": uuid, "occurrenceid": "", "partitionkey": "" }),
        json!({ "partitionkey": "T-2", "sequence": "0/16B3748" }),
        json!({ "subject": "my file.jpg" }),
        json!({ "subject": nil }),
        json!({ "subject": null, "id": uuid }),
    ];
    let event = |more: Value| {
        let mut event = json!({ "specversion": "1.0", "id": "A 17", "source": "/shop", "type": "probe.opened.v1", "subject": "T-1" });
        event.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        event
    };
    variants.map(event).into()
}

/// The headers of an event in binary mode.
fn binary(event: &Value, encode: fn(&str) -> String) -> Vec<(String, String)> {
    let attributes = event.as_object().unwrap().iter().filter(|(_, value)| !value.is_null());
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    attributes.map(|(name, value)| (format!("Ce-{name}"), encode(&text(value)))).collect()
}

#[tokio::test]
async fn a_cloud_event_as_cause_gives_the_same_ids_and_flow_as_the_runtime() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    for event in cloud_events() {
        let literal = binary(&event, str::to_owned);
        let encoded = binary(&event, |text| text.bytes().map(|byte| format!("%{byte:02x}")).collect());
        let quoted = binary(&event, |text| format!("\"{}\"", text.replace('%', "%25").replace('"', "\\\"")));
        let key =
            ["partitionkey", "subject"].iter().find_map(|name| event[name].as_str().filter(|key| !key.is_empty()));
        let subject = format!("evt.probe.opened.v1.{}", bucket(key.unwrap_or_default()));
        let read = peek(&RawMessage { subject, headers: literal.clone(), body: "{}".into() }).unwrap();
        let lists = literal.iter().map(|(name, value)| (name, json!([value]))).collect();
        for cause in [literal, encoded, quoted].map(Value::from_iter).into_iter().chain([lists, event]) {
            let mut tx = db.begin().await.unwrap();
            let id = publish(&mut tx, [TYPE, "k", "{}"], Some(cause.clone())).await.unwrap();
            assert_eq!(id, ids::derive(read.occurrence(), "probe/answer-opened", 0), "{cause}");
            let headers: String =
                sqlx::query_scalar("select headers from mesh.outbox").fetch_one(&mut *tx).await.unwrap();
            for (name, id) in [("correlationid", read.correlation_id), ("causationid", read.id)] {
                assert!(headers.contains(&format!(r#"["ce-{name}","{id}"]"#)), "{cause}: {headers}");
            }
            tx.rollback().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_claim_is_keyed_by_source_and_id_and_honours_existing_inbox_rows() {
    let database = database().await;
    let old = Uuid::from_u128(1).to_string();
    let new = Uuid::from_u128(2).to_string();
    execute(database.pool(), format!("insert into mesh.inbox (event_id, subscriber) values ('{old}', 's')")).await;
    for (source, id, subscriber, is_first) in [
        ("/eu", "A 17", "s", true),
        ("/eu", "A 17", "s", false),
        ("/eu", "A 17", "other", true),
        ("/eu", &new, "s", true),
        ("/us", &new, "s", true),
        ("/us", &new, "s", false),
        ("/eu", &old, "s", false),
    ] {
        let claim = sqlx::query_scalar("select mesh.claim($1, $2)").bind(json!({ "ce-source": source, "ce-id": id }));
        let claimed: bool = claim.bind(subscriber).fetch_one(database.pool()).await.unwrap();
        assert_eq!(claimed, is_first, "{source} {id} {subscriber}");
    }
}

#[tokio::test]
async fn common_argument_types_are_accepted_and_an_untyped_body_is_json() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    let uuid = Uuid::from_u128(0xab).to_string();
    let keys = ["", "::text", "::varchar", "::integer", "::bigint"].map(|cast| ("17", cast));
    // `json` preserves the text as written; `jsonb` normalizes it.
    let bodies = [("", r#"{"b":1,"a":2}"#), ("::json", r#"{"b":1,"a":2}"#), ("::jsonb", r#"{"a": 2, "b": 1}"#)];
    for type_cast in ["", "::text", "::varchar"] {
        for (key, key_cast) in keys.into_iter().chain([(uuid.as_str(), "::uuid")]) {
            for (body_cast, stored) in bodies {
                let event_type = format!("'{TYPE}'{type_cast}");
                let typed_key = format!("'{key}'{key_cast}");
                let body = format!(r#"'{{"b":1,"a":2}}'{body_cast}"#);
                let call = format!(
                    "select mesh.publish({event_type}, {typed_key}, {body}),
                            mesh.publish(body => {body}, emitter => 'e', key => {typed_key}, event_type => {event_type})"
                );
                sqlx::raw_sql(sqlx::AssertSqlSafe(call.clone())).execute(&mut *db).await.unwrap();
                let rows = sqlx::query_as("delete from mesh.outbox returning partition_key, payload");
                let rows: Vec<(String, Vec<u8>)> = rows.fetch_all(&mut *db).await.unwrap();
                assert_eq!(rows, vec![(key.to_owned(), stored.as_bytes().to_vec()); 2], "{call}");
            }
        }
    }
}

#[tokio::test]
async fn migrations_and_functions_do_not_depend_on_standard_conforming_strings() {
    let empty = sagamesh_testkit::database("empty", |_| async { Ok::<_, sqlx::Error>(()) }).await.unwrap();
    let off = "do $$ begin
                   execute format('alter database %I set standard_conforming_strings = off', current_database());
               end $$";
    execute(empty.pool(), off).await;
    sagamesh::testing::migrate(&service(), empty.url()).await.unwrap();
    let mut db = <PgConnection as sqlx::Connection>::connect(empty.url()).await.unwrap();
    let setting = sqlx::query_scalar::<_, String>("show standard_conforming_strings").fetch_one(&mut db).await;
    assert_eq!(setting.unwrap(), "off");
    let cause = json!({ "ce-source": "/shop", "ce-id": r#""A%20\"17""# });
    let id = publish(&mut db, [TYPE, "k", r#"{"a":"\ud83e\udd80"}"#], Some(cause)).await.unwrap();
    assert_eq!(id, ids::derive(ids::foreign("/shop", "A \"17"), "probe/answer-opened", 0));
    assert!(publish(&mut db, [TYPE, "k", r#"{"a":"\ud83e"}"#], None).await.unwrap_err().contains("lone surrogate"));
}

/// A call copies only the setting that holds its counter. Measures bytes, because timings are unreliable on a busy machine.
#[tokio::test]
async fn each_cause_has_its_own_counter_and_a_call_copies_few_counters() {
    let database = database().await;
    let mut tx = database.pool().begin().await.unwrap();
    let causes: Vec<_> = (1..=500).map(Uuid::from_u128).collect();
    let calls = "select mesh.publish('probe.answered.v1', id, '{}', jsonb_build_object('ce-id', id), 'e')
                 from unnest($1::uuid[]) id";
    for ordinal in 0..2 {
        let published: Vec<Uuid> = sqlx::query_scalar(calls).bind(&causes).fetch_all(&mut *tx).await.unwrap();
        assert_eq!(published, causes.iter().map(|id| ids::derive(*id, "probe/e", ordinal)).collect::<Vec<_>>());
    }
    let sizes = "select max(size), sum(size) from generate_series(0, 255) n,
                 length(current_setting('mesh.published_' || lpad(to_hex(n), 2, '0'), true)) size";
    let (largest, all): (i32, i64) = sqlx::query_as(sizes).fetch_one(&mut *tx).await.unwrap();
    assert!(i64::from(largest) * 30 < all, "{largest} of {all} bytes");
}

#[tokio::test]
async fn mesh_publish_inherits_the_context_and_set_context_adds_to_it_until_the_commit() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    let body = serde_json::to_string(&Answered { id: Uuid::from_u128(1), n: 1 }).unwrap();
    let key = Uuid::from_u128(1).to_string();
    let event = [TYPE, &key, &body];
    let mut tx = db.begin().await.unwrap();
    sqlx::query("select mesh.set_context('region', 'eu')").execute(&mut *tx).await.unwrap();
    publish(&mut tx, event, None).await.unwrap();
    publish(&mut tx, event, with(cause(7), "Ce-Ctxtenant", "a%2Fb")).await.unwrap();
    tx.commit().await.unwrap();
    publish(&mut db, event, Some(json!({ "specversion": "1.0", "id": "1", "source": "/x", "ctxtenant": 5 })))
        .await
        .unwrap();
    publish(&mut db, event, with(cause(8), "ce-duetime", "2026-01-31T09:30:00.000Z")).await.unwrap();
    publish(&mut db, [TYPE, "of-another-flow", &body], None).await.unwrap();
    let published = TestBed::new(service(), database.pool().clone()).published::<Answered>().await.unwrap();
    let extensions: Vec<Value> = published.into_iter().map(|(it, _)| it.extensions.into_iter().collect()).collect();
    let expected = [
        json!({ "ce-ctxregion": "eu" }),
        json!({ "ce-ctxregion": "eu", "ce-ctxtenant": "a/b" }),
        json!({ "ce-ctxtenant": "5" }),
        json!({ "ce-duetime": "2026-01-31T09:30:00.000Z" }),
        json!({}),
    ];
    assert_eq!(extensions, expected);

    for (statement, expected) in [
        ("select mesh.set_context('Tenant', 'a')", "bad context name 'Tenant'"),
        ("select mesh.set_context('tenant', 'a b')", "the context value `tenant` must be"),
        ("select mesh.set_context('tenant', null)", "the context value `tenant` must be"),
        ("select mesh.set_context(n::text, 'a') from generate_series(1, 9) n", "at most 8 values"),
        ("select mesh.set_context(n::text, repeat('a', 128)) from generate_series(1, 4) n", "512 bytes"),
    ] {
        let error = sqlx::query(statement).execute(&mut *db).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn mesh_schedule_writes_the_same_row_as_the_runtime_and_can_be_cancelled() {
    let ours = database().await;
    let theirs = database().await;
    let opened = Opened { id: Uuid::from_u128(1), n: 3_600_000 };
    let bed = TestBed::new(service().subscribe(AnswerLater), ours.pool().clone());
    bed.deliver_message(message(&opened, Uuid::from_u128(7)).unwrap(), false).await;
    let body = serde_json::to_string(&Answered { id: opened.id, n: opened.n }).unwrap();
    let schedule = sqlx::query(
        "select mesh.schedule($1, $2, $3::json, '1 hour', cause => $4, emitter => $5 || '@test', revision => 0)",
    );
    schedule
        .bind(TYPE)
        .bind(opened.id)
        .bind(body)
        .bind(cause(7))
        .bind(AnswerLater::NAME)
        .execute(theirs.pool())
        .await
        .unwrap();
    let row = "select to_jsonb(s) - 'due_at' from mesh.scheduled s where due_at - now() between '50 min' and '1 hour'";
    let expected: Value = sqlx::query_scalar(row).fetch_one(ours.pool()).await.unwrap();
    assert_eq!(sqlx::query_scalar::<_, Value>(row).fetch_one(theirs.pool()).await.unwrap(), expected);
    for (event, key, cancelled) in [("probe.opened", 1, 0), (TYPE, 2, 0), (TYPE, 1, 1), ("probe.answered", 1, 0)] {
        let cancel =
            sqlx::query_scalar::<_, i32>("select mesh.cancel_scheduled($1, $2)").bind(event).bind(Uuid::from_u128(key));
        assert_eq!(cancel.fetch_one(theirs.pool()).await.unwrap(), cancelled, "{event} {key}");
    }
}

#[tokio::test]
async fn a_schedule_needs_one_time_and_is_no_loop_if_that_advances() {
    let database = database().await;
    let cause = with(with(cause(7), "mesh-hops", "32").unwrap(), "ce-duetime", "2030-01-01T00:00:00.000Z");
    for (delay, due_at, refusal) in [
        (Some("1 s"), None, ""),
        (None, Some("2030-02-01Z"), ""),
        (Some("0"), None, "33 hops"),
        (None, Some("2030-01-01Z"), "33 hops"),
        (None, None, "either"),
        (Some("1 s"), Some("2030-02-01Z"), "either"),
        (None, Some("infinity"), "within the years"),
    ] {
        let schedule = sqlx::query("select mesh.schedule($1, 'k', '{}', $2::interval, $3::timestamptz, $4)").bind(TYPE);
        let error = schedule.bind(delay).bind(due_at).bind(&cause).execute(database.pool()).await.err();
        let error = error.map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(refusal) && error.is_empty() == refusal.is_empty(), "{delay:?} {due_at:?}: {error}");
    }
    let times =
        "select array_agg(pair ->> 1 order by id) from mesh.scheduled, jsonb_array_elements(headers[1]::jsonb) pair
                 where pair ->> 0 = 'ce-duetime'";
    let times: Vec<String> = sqlx::query_scalar(times).fetch_one(database.pool()).await.unwrap();
    assert_eq!(times, ["2030-01-01T00:00:00.000Z", "2030-02-01T00:00:00.000Z"]);
}

#[tokio::test]
async fn the_quick_check_passes_no_body_that_the_full_one_refuses() {
    let values = [
        "1",
        "null",
        "\"null\"",
        "1e400",
        "9007199254740992",
        "[[]]",
        "true",
        r#""\"""#,
        "\"\"",
        r#"{"b":1,"b":1}"#,
        "[null]",
    ];
    let check = r#"select count(*) filter (where mesh.is_plain_body(body)), count(mesh.body_problem(body)) filter (where mesh.is_plain_body(body))
                   from unnest($1::text[]) one, unnest($1::text[]) other, unnest('{a,b}'::text[]) name,
                        cast(format('{"a":%s,"%s":%s}', one, name, other) as json) body"#;
    let counts: (i64, i64) = sqlx::query_as(check).bind(values).fetch_one(database().await.pool()).await.unwrap();
    assert_eq!(counts, (5 * 5, 0), "five values are valid and have no escape");
}
