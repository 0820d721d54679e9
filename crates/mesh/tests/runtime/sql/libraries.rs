//! The guards of the SQL functions for libraries, which no correct library runs into.

mod batches;
mod ordinary;
mod set_based;
mod snapshots;

use envelope::ids;
use serde_json::{Value, json};
use sqlx::{Acquire, PgConnection};
use uuid::Uuid;

use super::TYPE;
use crate::world::{count, database, execute};

const CLAIM: &str = "select mesh.claim_all($1)";
const REQUEST: &str = "select mesh.claim_request($1)";
const APPLY: &str = "select mesh.apply($1)";

/// Returns a function's result, or its SQLSTATE and message.
async fn call(db: &mut PgConnection, function: &'static str, argument: Value) -> Result<Value, String> {
    let result: String = sqlx::query_scalar(function).bind(argument.to_string()).fetch_one(db).await.map_err(state)?;
    Ok(serde_json::from_str(&result).unwrap())
}

async fn run(db: &mut PgConnection, statements: &'static str) -> Result<(), String> {
    sqlx::raw_sql(statements).execute(db).await.map(drop).map_err(state)
}

fn state(error: sqlx::Error) -> String {
    let error = error.into_database_error().unwrap();
    format!("{} {}", error.code().unwrap(), error.message())
}

/// The tickets of events with these ids, each with its own key, and with the fields of `more`.
async fn tickets(db: &mut PgConnection, events: &[u128], more: Value) -> Value {
    let select = sqlx::query_scalar("select extract(epoch from pg_postmaster_start_time())::text");
    let server: String = select.fetch_one(db).await.unwrap();
    let ticket = |event: &u128| {
        let id = Uuid::from_u128(*event);
        let mut ticket = json!({
            "service": "probe", "subscriber": "note", "emitter": "note@1", "publishes": [TYPE], "timeout_ms": 30_000,
            "server": server, "attempt": 1, "id": id, "occurrence": id, "key": id, "content": 0, "flow": id, "hops": 0,
        });
        ticket.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        ticket.to_string()
    };
    events.iter().map(ticket).collect()
}

fn publish(data: &Value) -> Value {
    json!({ "do": "publish", "type": TYPE, "key": "k", "data": data })
}

#[tokio::test]
async fn a_batch_derives_the_ids_of_single_deliveries_and_numbers_a_shared_key_in_order() {
    let database = database().await;
    let mut tx = database.pool().begin().await.unwrap();
    let list = tickets(&mut tx, &[8, 7, 8], json!({})).await;
    assert_eq!(call(&mut tx, CLAIM, list).await.unwrap()[2], Value::Null, "the second copy is a duplicate");
    let event = publish(&json!({}));
    call(&mut tx, APPLY, json!({ "effects": [[event, event], [event], []] })).await.unwrap();
    tx.commit().await.unwrap();
    let select = sqlx::query_as("select event_id, key_version from mesh.outbox order by seq");
    let rows: Vec<(Uuid, i64)> = select.fetch_all(database.pool()).await.unwrap();
    let derived = |cause, ordinal| ids::derive(Uuid::from_u128(cause), "probe/note", ordinal);
    assert_eq!(rows, [(derived(8, 0), 1), (derived(8, 1), 2), (derived(7, 0), 3)]);
}

#[tokio::test]
async fn a_delivery_that_was_not_looked_up_is_claimed_only_in_the_incarnation_of_its_ticket() {
    let database = database().await;
    let mut tx = database.pool().begin().await.unwrap();
    let current: String = sqlx::query_scalar("select mesh.incarnation()").fetch_one(&mut *tx).await.unwrap();
    for (incarnation, is_claimed) in [("another", false), (current.as_str(), true)] {
        let list = tickets(&mut tx, &[7], json!({ "incarnation": incarnation })).await;
        assert_eq!(call(&mut tx, CLAIM, list).await.unwrap()[0].is_object(), is_claimed, "{incarnation}");
    }
}

/// The obstacle may arise after the sidecar has looked the delivery up.
#[tokio::test]
async fn every_kind_of_claim_waits_for_the_same_obstacles() {
    let database = database().await;
    let letter = "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                                subject, headers, payload, stream_sequence, build)
                  values ('other', gen_random_uuid(), '', 'k', 'parked', 'retrying', '', 1, '', '', '', 1, '')";
    execute(database.pool(), letter).await;
    for (change, is_claimed) in [
        ("select", true),
        ("update mesh.dead_letter set subscriber = 'note'", false),
        ("update mesh.dead_letter set subscriber = 'note', state = 'discarded', discarded_at = now()", true),
        ("update mesh.dead_letter set is_queued = true", false),
        ("update mesh.dead_letter set holds_key = true", false),
        ("update mesh.dead_letter set holds_key = true, partition_key = 'another'", true),
        ("insert into mesh.subscriber (name, keeps_key_order) values ('note', true), ('other', true)", false),
        ("insert into mesh.rebuild (subscriber, requested_by, reason) values ('note', '', '')", false),
        ("insert into mesh.rebuild (subscriber, requested_by, reason) values ('other', '', '')", true),
    ] {
        let mut tx = database.pool().begin().await.unwrap();
        sqlx::query(change).execute(&mut *tx).await.unwrap();
        let list = tickets(&mut tx, &[7, 8], json!({ "key": "k" })).await;
        let claim = sqlx::query_scalar("select mesh.claim($1)").bind(list[0].as_str());
        let without_library: bool = claim.fetch_one(&mut *tx).await.unwrap();
        let with_library = call(&mut tx, CLAIM, json!([list[1]])).await.unwrap()[0].is_object();
        assert_eq!((without_library, with_library), (is_claimed, is_claimed), "{change}");
    }
}

#[tokio::test]
async fn no_claim_commits_before_mesh_apply() {
    let database = database().await;
    let mut db = database.pool().acquire().await.unwrap();
    let list = tickets(&mut db, &[7], json!({})).await;
    let request = json!({ "operation": "open", "route": "POST /", "idempotency_key": "a" });
    for (function, argument) in [(CLAIM, list), (REQUEST, request), (REQUEST, json!({ "operation": "import" }))] {
        let in_autocommit = call(&mut db, function, argument.clone()).await.unwrap_err();
        let mut tx = db.begin().await.unwrap();
        call(&mut tx, function, argument).await.unwrap();
        for error in [in_autocommit, state(tx.commit().await.unwrap_err())] {
            assert!(error.starts_with("2D000 "), "{error}");
        }
    }
    assert!(call(&mut db, APPLY, json!({ "effects": [[]] })).await.unwrap_err().starts_with("55000 "));
    assert_eq!(count(database.pool(), "select count(*) from mesh.inbox").await, 0);
}

#[tokio::test]
async fn an_effect_that_does_not_fit_its_delivery_is_rejected() {
    let database = database().await;
    let declare = r#"insert into mesh.declaration default values; insert into mesh.declared_event
                     values ('probe.answered.v1', '{note}', '{"fields": [{"name": "n", "type": "integer"}]}')"#;
    execute(database.pool(), declare).await;
    let with = |name: &str, value: Value| {
        let mut effect = publish(&json!({}));
        effect[name] = value;
        effect
    };
    let lost =
        json!({ "id": ids::derive(Uuid::from_u128(7), "probe/note", 0), "type": TYPE, "key": "k", "body": "{}" });
    for (events, more, effect, cause) in [
        (&[7, 8][..], json!({}), publish(&json!({ "n": "1" })), "body.n must be of type integer"),
        (&[7], json!({}), publish(&json!({ "n": "\u{0}" })), "NUL"),
        (&[7, 8], json!({}), with("type", json!("probe.opened.v1")), "is not in `publishes`"),
        (&[7], json!({}), with("older", json!([{ "type": TYPE, "data": {} }])), "is no older major version"),
        (&[7], json!({}), with("context", json!({ "Tenant": "a" })), "bad context name"),
        (&[7], json!({}), with("do", json!("schedule")), "`schedule` with a `delay_ms`"),
        (&[7], json!({ "server": "1" }), publish(&json!({})), "has not claimed"),
        (&[7], json!({ "rebuild": 1 }), publish(&json!({})), "has not claimed"),
        (&[7], json!({ "redo": { "events": [] } }), publish(&json!({})), "the delivery publishes"),
        (&[7], json!({ "redo": { "events": [lost] } }), publish(&json!({ "n": 2 })), "has not published again"),
    ] {
        let mut tx = database.pool().begin().await.unwrap();
        let list = tickets(&mut tx, events, more).await;
        call(&mut tx, CLAIM, list).await.unwrap();
        let error = call(&mut tx, APPLY, json!({ "effects": vec![[effect]; events.len()] })).await.unwrap_err();
        assert!(error.starts_with("22023 ") && error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test]
async fn nothing_is_claimed_during_a_rebuild_and_no_request_during_a_recovery() {
    let database = database().await;
    let prepare = "insert into mesh.rebuild (subscriber, requested_by, reason) values ('note', '', '');
                   update mesh.history set checkpoint = '{}', incarnation = 'another', lineage = 'another'";
    execute(database.pool(), prepare).await;
    let mut tx = database.pool().begin().await.unwrap();
    let list = tickets(&mut tx, &[7, 8], json!({})).await;
    assert_eq!(call(&mut tx, CLAIM, list).await.unwrap(), json!([null, null]));
    let refused = call(&mut tx, REQUEST, json!({ "operation": "open", "route": "POST /" })).await.unwrap();
    assert_eq!(refused["reply"]["status"], 503);
}

#[tokio::test]
async fn the_deferred_triggers_of_a_rehearsal_see_the_settings_of_its_handler() {
    let database = database().await;
    let schema = "create schema tenant; create table tenant.note (n int); create table tenant.witness (settings text);
        create function witness() returns trigger language plpgsql as $$ begin
            insert into witness values (current_setting('search_path') || ' ' || current_setting('plan_cache_mode'));
            perform mesh.publish('probe.answered.v1', 'late', '{}');
            return null;
        end $$;
        create constraint trigger witness after insert on tenant.note initially deferred for each row execute function witness()";
    execute(database.pool(), schema).await;
    let mut tx = database.pool().begin().await.unwrap();
    let list = tickets(&mut tx, &[7], json!({ "rehearsal": true })).await;
    call(&mut tx, CLAIM, list).await.unwrap();
    run(&mut tx, "set local search_path = tenant; insert into note values (1)").await.unwrap();
    let applied = call(&mut tx, APPLY, json!({ "effects": [[publish(&json!({}))]] })).await.unwrap();
    let keys: Vec<&Value> = applied["answer"]["events"].as_array().unwrap().iter().map(|event| &event["key"]).collect();
    assert_eq!(json!([applied["commit"], keys]), json!([false, ["k", "late"]]));
    let seen: String = sqlx::query_scalar("select settings from witness").fetch_one(&mut *tx).await.unwrap();
    assert_eq!(seen, "tenant auto");
}
