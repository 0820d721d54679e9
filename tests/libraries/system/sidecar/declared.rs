//! Tests that a program behind the sidecar publishes only what it has declared.

use std::net::SocketAddr;

use rig::{PATIENCE, execute, until};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use sqlx::AssertSqlSafe;
use tokio::net::TcpSocket;

use super::scripted::Scripted;
use crate::suite::acts;

const REQUESTED: &str = "contracts/schemas/notes.note_requested/v1/r1.schema.json";
const TAKEN: &str = "contracts/schemas/notes.note_taken/v1/r1.schema.json";

const FIELDS: &str = r#""properties": {
    "id": { "description": "An id.", "type": "string", "format": "uuid" },
    "code": { "description": "A code.", "type": "string", "pattern": "^(eu|us)-\\d{2,3}\\.[^a-z]$" },
    "name": { "description": "A name.", "type": "string", "pattern": "^[\\p{L} ]{2,300}$" },
    "lines": { "description": "The lines.", "type": "array", "minItems": 1, "items": {
        "description": "A line.", "type": "object", "required": ["pages"],
        "properties": { "pages": { "description": "Its length.", "type": "integer", "minimum": 1, "maximum": 99 } } } },"#;

/// The message with which the database refuses a call; empty if it accepts it. Nothing is committed.
async fn refusal(world: &Scripted, call: &str) -> String {
    let mut tx = world.pool.begin().await.unwrap();
    let result = sqlx::query(AssertSqlSafe(format!("select mesh.{call}"))).execute(&mut *tx).await;
    tx.rollback().await.unwrap();
    result.err().map(|error| error.as_database_error().unwrap().message().to_owned()).unwrap_or_default()
}

async fn assert_refusal(world: &Scripted, call: &str, expected: &str) {
    let refusal = refusal(world, call).await;
    assert!(refusal.contains(expected) && refusal.is_empty() == expected.is_empty(), "{call}: {refusal}");
}

async fn types_and_emitters_are_checked(world: &Scripted) {
    for (call, expected) in [
        ("publish('notes.note_requested.v1', 'k', BODY, emitter => 'request-note@7')", ""),
        ("publish('notes.note_taken.v1', 'k', json_build_object('key', 'k', 'pages', true))", ""),
        ("publish('notes.note_requestd.v1', 'k', BODY)", "which declares notes.note_requested.v1, notes.note_taken.v1"),
        ("publish('notes.note_requested.v7', 'k', BODY)", "notes.note_requested.v7 is not declared"),
        ("publish('notes.note_requested.v1', 'k', BODY, emitter => 'take-note')", "pass request-note"),
        ("schedule('notes.note_requested.v1', 'k', BODY, '1 day', emitter => 'other')", "the emitter other does not"),
        ("publish('notes.note_requested.v1', 'k', '{}')", "refuses this body: body.key is required"),
        ("cancel_scheduled('notes.note_requested', 'k')", ""),
        ("cancel_scheduled('notes.note_requestd', 'k')", "notes.note_requestd is not declared"),
    ] {
        assert_refusal(world, &call.replace("BODY", r#"'{"key":"k"}'"#), expected).await;
    }
}

async fn bodies_are_checked_as_a_validator_does(world: &Scripted) {
    let schema: Value = serde_json::from_slice(&std::fs::read(world.project.root.join(REQUESTED)).unwrap()).unwrap();
    let validator = jsonschema::options().should_validate_formats(true).build(&schema).unwrap();
    for (field, value, expected) in [
        ("key", json!(7), "body.key must be of type string, and is of type number"),
        ("key", json!("k".repeat(128)), ""),
        ("key", json!("k".repeat(129)), "body.key must match ^[!#$&-~]{1,128}$"),
        ("key", json!("a b"), "body.key must match"),
        ("id", json!("0197b7a0-0000-7000-8000-000000000001"), ""),
        ("id", json!("7"), "body.id must be a uuid"),
        ("code", json!("eu-12.É"), ""),
        ("code", json!("eu-12xA"), "body.code must match"),
        ("code", json!("us-1234.A"), "body.code must match"),
        ("name", json!("Zoë 山田".repeat(40)), ""),
        ("name", json!("R2"), "body.name must match"),
        ("lines", json!([{ "pages": 1 }, { "pages": 99.0, "more": true }]), ""),
        ("lines", json!([]), "body.lines must have at least 1 items"),
        ("lines", json!([{ "pages": 1 }, {}]), "body.lines[1].pages is required"),
        ("lines", json!([{ "pages": 100 }]), "body.lines[0].pages must be at most 99"),
        ("lines", json!([{ "pages": 1.5 }]), "body.lines[0].pages must be an integer"),
    ] {
        let mut body = json!({ "key": "k" });
        body[field] = value;
        assert_eq!(validator.is_valid(&body), expected.is_empty(), "{body}");
        assert_refusal(world, &format!("publish('notes.note_requested.v1', 'k', '{body}')"), expected).await;
    }
}

/// Without a library, the schema alone decides what an operator may publish.
async fn an_offered_event_is_checked_by_its_schema(world: &Scripted) {
    let apply = async |key: &str| {
        let act = acts::act(key, json!({ "do": "publish", "event": "notes.note_taken", "body": "{}" }));
        acts::ask(&world.nats, "mesh.ctl.notes.act.apply", &acts::applying(&act)).await
    };
    let refusal = apply("longer").await.unwrap_err();
    assert!(refusal.contains("the schema of notes.note_taken.v1 refuses this body: body.key"), "{refusal}");
    apply("act").await.unwrap();
    let body =
        "select string_agg(convert_from(payload, 'utf8'), ' ') from mesh.outbox_sent where partition_key = 'act'";
    until(&world.pool, body, r#"{"key":"act"}"#).await;
}

#[tokio::test]
async fn an_undeclared_event_or_a_wrong_body_stops_in_its_own_service() {
    let mut world = Scripted::new("mode = 'reply'").await;
    world.project.replace(REQUESTED, r#""properties": {"#, FIELDS);
    world.project.replace(TAKEN, "{1,128}", "{1,3}");
    let offered = "[roles]\noffered = [{ event = 'notes.note_taken.v1', key = 'key' }]\n\n[publishers]";
    world.project.replace("apps/notes/subscribers.toml", "[publishers]", offered);
    world.project.expect(0, "sync --redraft notes.note_requested --redraft notes.note_taken").await;
    world.listen();
    let _sidecar = world.sidecar();
    until(&world.pool, "select count(*) from mesh.declaration", 1).await;
    types_and_emitters_are_checked(&world).await;
    bodies_are_checked_as_a_validator_does(&world).await;
    an_offered_event_is_checked_by_its_schema(&world).await;

    world.publish(&["long"]).await;
    let named = "event 1 of the reply: the schema of notes.note_taken.v1 refuses this body: body.key";
    until(&world.pool, &format!("select count(*) from mesh.dead_letter where strpos(detail, '{named}') > 0"), 1).await;

    world.project.expect(0, "sidecar notes migrate").await;
    assert_refusal(&world, "publish('notes.of_the_next_build.v1', 'k', '{}')", "").await;
    let _next = world.sidecar();
    until(&world.pool, "select paused_until is null from mesh.declaration", true).await;
    assert_refusal(&world, "publish('notes.of_the_next_build.v1', 'k', '{}')", "is not declared").await;
}

/// Waits until `/readyz` has this status, and `text` in its body.
async fn until_readiness(sidecar: SocketAddr, status: u16, text: &str) {
    let http = rig::http::client();
    let answered = wait::until("an answer of /readyz", PATIENCE, || async {
        let response = http.get(format!("http://{sidecar}/readyz")).send().await.map_err(|error| error.to_string())?;
        let found = response.status();
        let body = response.text().await.unwrap();
        if found == status && body.contains(text) { Ok(()) } else { Err(format!("{found} {body}")) }
    });
    answered.await.unwrap();
}

#[tokio::test]
async fn a_sidecar_is_ready_once_its_declarations_are_stored_or_its_role_may_not_store_them() {
    let mut world = Scripted::new("").await;
    world.listen();
    // This socket keeps the port for the sidecars, and never listens.
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reserved.local_addr().unwrap();

    execute(&world.pool, "revoke insert on mesh.declared_event from notes").await;
    let forbidden = world.sidecar_at(address);
    until_readiness(address, 200, "").await;
    assert!(forbidden.log_tail(500).contains("the declarations are not stored"));
    assert!(forbidden.shutdown(PATIENCE).await.success());

    execute(&world.pool, "grant insert on mesh.declared_event to notes").await;
    execute(&world.pool, "alter table mesh.declared_event add constraint obstacle check (false)").await;
    world.publish(&["fine"]).await;
    let _sidecar = world.sidecar_at(address);
    until_readiness(address, 503, "obstacle").await;
    assert_eq!(world.program.requests_for("fine"), 0);

    execute(&world.pool, "alter table mesh.declared_event drop constraint obstacle").await;
    until_readiness(address, 200, "").await;
    assert_refusal(
        &world,
        "publish('notes.other.v1', 'k', '{}')",
        "declares notes.note_requested.v1, notes.note_taken.v1",
    )
    .await;
    until(&world.pool, "select count(*) from note", 1).await;
}
