//! Tests idempotency keys. The libraries get their answers from SQL functions, so the cases run on those too.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, Request};
use serde_json::Value;
use sqlx::{PgConnection, PgPool};

use super::key::HEADER;
use super::*;
use crate::base::clock::System;
use crate::base::context::ServiceContext;
use crate::postgres::schema;

const RANDOM: &str = "8e03978e-40d5-43dd-bc93-6894a57f9324";
const ADA: Option<&str> = Some("ada");
const BOB: Option<&str> = Some("bob");

fn key(values: &[&str]) -> Result<Option<String>, u16> {
    let mut headers = HeaderMap::new();
    for value in values {
        headers.append(HEADER, HeaderValue::from_bytes(value.as_bytes()).unwrap());
    }
    Key::from_headers(&headers).map(|key| key.map(|key| key.0)).map_err(|problem| problem.status().as_u16())
}

async fn key_in_sql(pool: &PgPool, header: &str) -> Option<String> {
    sqlx::query_scalar("select mesh.parse_idempotency_key($1)").bind(header).fetch_one(pool).await.unwrap()
}

fn request(name: Option<&str>, key: &str, body: &str) -> Claim {
    let (parts, ()) = Request::post("/").body(()).unwrap().into_parts();
    let caller = Caller { parts: &parts, context: &FlowContext::new(), name: name.map(str::to_owned) };
    Claim::new("open", Key(key.to_owned()), caller, (&[], body), None)
}

fn reply() -> Rendered {
    Rendered { status: 201, headers: Vec::new(), body: Bytes::from_static(b"7") }
}

async fn begin(pool: &PgPool) -> Tx {
    let context = ServiceContext::new("accounts", "test", Arc::new(System));
    Tx::begin_root(&pool.clone().into(), &context, "open", Uuid::nil()).await.unwrap()
}

async fn state_of(tx: &mut Tx, request: &Claim) -> KeyState {
    claim(tx, "open", &[request]).await.unwrap().remove(0)
}

async fn new_key(tx: &mut Tx, request: &Claim) -> NewKey {
    match state_of(tx, request).await {
        KeyState::New(key) => key,
        used => panic!("{used:?}"),
    }
}

async fn complete(tx: &mut Tx, claim: &Claim) {
    let key = new_key(tx, claim).await;
    store(tx, "open", &[Completed { claim, key: &key, root_id: Uuid::nil(), reply: &reply() }]).await.unwrap();
}

/// Claims and stores a key as 0.6.0 does. `credentials` is the digest of the headers that identified a caller without a name.
async fn complete_in_0_6(db: &mut PgConnection, request: &Claim, credentials: &str) -> sqlx::Result<u64> {
    let insert =
        "insert into mesh.idempotency (operation, key, scope, credentials, fingerprint, root_id, status, headers, body)
                  select 'open', key, split_part(digest, '.', 3), $4, $2, gen_random_uuid(), 201, '[]', '7'
                  from mesh.claim_scoped_key('open', $1, $2, $3, $4) where answer is null";
    let insert = sqlx::query(insert).bind(&request.key.0).bind(request.old_fingerprints[1]);
    Ok(insert.bind(&request.old_caller).bind(credentials).execute(db).await?.rows_affected())
}

#[test]
fn a_request_has_at_most_one_key() {
    assert_eq!(key(&[]), Ok(None));
    assert_eq!(key(&["a", "a"]), Err(400));
}

#[tokio::test]
async fn a_key_is_bare_or_quoted_and_otherwise_rejected() {
    let database = schema::migrated().await;
    let quoted = format!("\"{RANDOM}\"");
    let longest = "k".repeat(255);
    for (header, expected) in
        [(RANDOM, RANDOM), (&quoted, RANDOM), (" a\t", "a"), (r#""a\"b\\c""#, r#"a"b\c"#), (&longest, &longest)]
    {
        assert_eq!(key(&[header]), Ok(Some(expected.to_owned())));
        assert_eq!(key_in_sql(database.pool(), header).await.as_deref(), Some(expected));
    }
    let too_long = "k".repeat(256);
    for wrong in ["", " ", "\"\"", "a b", "\"a b\"", "\"open", "\"a\"b\"", r#""\n""#, "a\tb", &too_long, "ключ"] {
        assert_eq!(key(&[wrong]), Err(400), "{wrong:?}");
        assert_eq!(key_in_sql(database.pool(), wrong).await, None, "{wrong:?}");
    }
}

#[tokio::test]
async fn only_a_random_uuid_gets_a_caller_without_a_name_its_reply() {
    let database = schema::migrated().await;
    let mut tx = begin(database.pool()).await;
    for (key, is_random) in [
        (RANDOM, true),
        ("8E03978E40D543DDBC936894A57F9324", true),
        ("0198c0de-5a4c-7a7c-9fc1-311aa018b299", true),
        ("886313e1-3b8a-5372-9b90-0c9aee199e5d", false),
        ("c232ab00-9414-11ec-b3c8-9f6bdeced846", false),
        ("00000000-0000-0000-0000-000000000000", false),
        ("8e03978e-40d5-43dd-bc93-6894a57f932z", false),
        ("invoices-2027-01", false),
    ] {
        let request = request(None, key, "1");
        complete(&mut tx, &request).await;
        let expected = if is_random { KeyState::Reply(reply()) } else { KeyState::Withheld };
        assert_eq!(state_of(&mut tx, &request).await, expected, "{key}");
    }
    let kept = sqlx::query_scalar::<_, i64>("select count(encrypted_reply) from mesh.idempotency");
    assert_eq!(kept.fetch_one(&mut *tx).await.unwrap(), 3);
}

#[tokio::test]
async fn a_key_belongs_to_its_named_caller_or_else_to_all() {
    const OLD_RANDOM: &str = "8e03978e-40d5-43dd-bc93-000000000000";
    let database = schema::migrated().await;
    let mut earlier = begin(database.pool()).await;
    for (name, key) in [(ADA, "named"), (None, "unnamed"), (None, RANDOM)] {
        complete(&mut earlier, &request(name, key, "1")).await;
    }
    let lost = new_key(&mut earlier, &request(ADA, "lost", "1")).await;
    earlier.repeat.reply = Some(reply());
    restore(&mut earlier, "open", Uuid::max(), &lost.digest).await.unwrap();
    for (name, key, credentials) in
        [(ADA, "old", ""), (None, "old-public", ""), (None, "old-cookie", "c"), (None, OLD_RANDOM, "c")]
    {
        complete_in_0_6(&mut earlier, &request(name, key, "1"), credentials).await.unwrap();
    }
    earlier.commit().await.unwrap();
    let mut running = begin(database.pool()).await;
    new_key(&mut running, &request(ADA, "held", "1")).await;
    new_key(&mut running, &request(None, "held-unnamed", "1")).await;
    complete_in_0_6(&mut running, &request(ADA, "held-by-old", "1"), "").await.unwrap();

    let mut tx = begin(database.pool()).await;
    for (name, key, body, expected) in [
        (ADA, "unused", "1", "fresh"),
        (ADA, "held", "2", "in_progress"),
        (BOB, "held", "1", "fresh"),
        (None, "held", "1", "in_progress"),
        (BOB, "held-unnamed", "1", "in_progress"),
        (BOB, "held-by-old", "1", "in_progress"),
        (ADA, "named", "1", "replayed"),
        (ADA, "named", "2", "mismatch"),
        (BOB, "named", "1", "fresh"),
        (None, "named", "1", "withheld"),
        (Some(""), "named", "1", "withheld"),
        (None, "unnamed", "1", "withheld"),
        (ADA, "unnamed", "1", "withheld"),
        (None, RANDOM, "1", "replayed"),
        (None, RANDOM, "2", "mismatch"),
        (ADA, RANDOM, "1", "replayed"),
        (ADA, "lost", "1", "replayed"),
        (ADA, "lost", "2", "mismatch"),
        (BOB, "lost", "1", "fresh"),
        (ADA, "old", "1", "replayed"),
        (ADA, "old", "2", "mismatch"),
        (BOB, "old", "1", "withheld"),
        (None, "old-public", "1", "replayed"),
        (None, "old-cookie", "1", "withheld"),
        (None, OLD_RANDOM, "1", "replayed"),
    ] {
        let state = state_of(&mut tx, &request(name, key, body)).await;
        assert_eq!(state.outcome(), expected, "{name:?} {key} {body}");
        if let KeyState::Reply(stored) = state {
            assert_eq!(stored, reply());
        }
    }
    let of_another_operation = claim(&mut tx, "close", &[&request(ADA, "named", "1")]).await.unwrap();
    assert_eq!(of_another_operation[0].outcome(), "fresh");
}

#[tokio::test]
async fn the_previous_release_cannot_repeat_the_effect_of_a_key() {
    let database = schema::migrated().await;
    let mut tx = begin(database.pool()).await;
    complete(&mut tx, &request(ADA, "named", "1")).await;
    complete(&mut tx, &request(None, RANDOM, "1")).await;
    tx.commit().await.unwrap();

    let mut db = database.pool().acquire().await.unwrap();
    for (name, key) in [(ADA, "named"), (None, "named"), (None, RANDOM), (ADA, RANDOM)] {
        let error = complete_in_0_6(&mut db, &request(name, key, "1"), "").await.unwrap_err();
        assert_eq!(Problem::from(error).status(), StatusCode::SERVICE_UNAVAILABLE, "{name:?} {key}");
    }
    assert_eq!(complete_in_0_6(&mut db, &request(ADA, "unused", "1"), "").await.unwrap(), 1);
}

#[tokio::test]
async fn the_libraries_have_the_same_problems() {
    let database = schema::migrated().await;
    for (outcome, problem) in [("in_progress", in_progress()), ("withheld", withheld()), ("mismatch", reused())] {
        let select = sqlx::query_scalar("select mesh.answer_used_key($1, null)::jsonb #> '{reply,body}'");
        let in_sql: Value = select.bind(outcome).fetch_one(database.pool()).await.unwrap();
        assert_eq!(in_sql, serde_json::to_value(problem.document()).unwrap());
    }
}
