//! Tests idempotency keys. The libraries claim theirs with the SQL function `mesh.claim_scoped_key`, so the cases run on that too.

use std::sync::Arc;

use axum::http::HeaderValue;
use serde_json::Value;
use sqlx::{FromRow, PgConnection};

use super::*;
use crate::base::clock::System;
use crate::base::context::ServiceContext;
use crate::postgres::schema;

fn key(values: &[&str]) -> Result<Option<String>, u16> {
    let mut headers = HeaderMap::new();
    for value in values {
        headers.append(HEADER, HeaderValue::from_bytes(value.as_bytes()).unwrap());
    }
    Key::from_headers(&headers).map(|key| key.map(|key| key.0)).map_err(|problem| problem.status().as_u16())
}

/// Requests with the same `body` have the same fingerprint.
fn request(operation: &'static str, key: &str, body: u8) -> Claim {
    request_of(("ada", "token"), operation, key, body)
}

fn request_of((caller, credentials): (&str, &str), operation: &'static str, key: &str, body: u8) -> Claim {
    let key = Key(key.to_owned());
    let scope = scope(&lock(operation, &key), caller);
    let credentials = credentials.to_owned();
    Claim { operation, key, scope, fingerprint: [body; 32], unscoped_fingerprint: [body; 32], credentials }
}

#[derive(FromRow)]
struct ClaimedInSql {
    key: Option<String>,
    digest: Option<String>,
    /// The status of the reply, unless the key is new.
    status: Option<i32>,
    body: Option<Value>,
}

async fn claim_in_sql(db: &mut PgConnection, request: &Claim) -> ClaimedInSql {
    let select = "select key, digest, (answer::jsonb #> '{reply,status}')::int as status, answer::jsonb #> '{reply,body}' as body
                  from mesh.claim_scoped_key($1, $2, $3, $4, $5)";
    let caller = ["ada", "bob"].into_iter().find(|caller| scope(&request.lock(), caller) == request.scope);
    let query = sqlx::query_as(select).bind(request.operation).bind(&request.key.0).bind(request.fingerprint);
    query.bind(caller).bind(&request.credentials).fetch_one(db).await.unwrap()
}

#[test]
fn a_request_has_at_most_one_key() {
    assert_eq!(key(&[]), Ok(None));
    assert_eq!(key(&["a", "a"]), Err(400));
}

#[tokio::test]
async fn a_key_is_bare_or_quoted() {
    let database = schema::migrated().await;
    let mut db = database.pool().acquire().await.unwrap();
    let plain = "8e03978e-40d5-43dd-bc93-6894a57f9324";
    let quoted = format!("\"{plain}\"");
    let longest = "k".repeat(255);
    for (header, expected) in
        [(plain, plain), (&quoted, plain), (" a\t", "a"), (r#""a\"b\\c""#, r#"a"b\c"#), (&longest, &longest)]
    {
        assert_eq!(key(&[header]), Ok(Some(expected.to_owned())));
        let claimed = claim_in_sql(&mut db, &request("open", header, 1)).await;
        assert_eq!((claimed.key.as_deref(), claimed.status), (Some(expected), None));
        assert_eq!(claimed.digest, Some(request("open", expected, 1).digest()));
    }
}

#[tokio::test]
async fn malformed_keys_are_rejected() {
    let database = schema::migrated().await;
    let mut db = database.pool().acquire().await.unwrap();
    let too_long = "k".repeat(256);
    for wrong in ["", " ", "\"\"", "a b", "\"a b\"", "\"open", "\"a\"b\"", r#""\n""#, "a\tb", &too_long, "ключ"] {
        assert_eq!(key(&[wrong]), Err(400), "{wrong:?}");
        assert_eq!(claim_in_sql(&mut db, &request("open", wrong, 1)).await.status, Some(400), "{wrong:?}");
    }
}

#[tokio::test]
async fn a_key_gets_the_same_answer_alone_in_a_batch_and_in_sql() {
    let database = schema::migrated().await;
    let context = ServiceContext::new("accounts", "test", Arc::new(System));
    let begin = async || Tx::begin_root(&database.pool().clone().into(), &context, "open", Uuid::nil()).await.unwrap();
    let reply = Rendered { status: 201, headers: Vec::new(), body: Bytes::from_static(b"7") };

    let mut earlier = begin().await;
    store(&mut earlier, &request("open", "answered", 1), Uuid::nil(), &reply).await.unwrap();
    earlier.repeat.reply = Some(reply.clone());
    restore(&mut earlier, "open", Uuid::max(), &request("open", "lost", 1).digest()).await.unwrap();
    let older = "insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
                 values ('open', 'older', $1, gen_random_uuid(), 201, '[]', '7')";
    sqlx::query(older).bind([1_u8; 32]).execute(&mut *earlier).await.unwrap();
    earlier.commit().await.unwrap();
    let mut running = begin().await;
    claim(&mut running, &request("open", "held", 1)).await.unwrap();
    sqlx::query("select from mesh.claim_key('open', 'held-by-older', '')").execute(&mut *running).await.unwrap();

    let mut tx = begin().await;
    for (request, expected) in [
        (request("open", "unused", 1), KeyState::New),
        (request("open", "held", 1), KeyState::Running),
        (request("open", "held", 2), KeyState::Running),
        (request("close", "held", 1), KeyState::New),
        (request("open", "answered", 1), KeyState::Reply(reply.clone())),
        (request("open", "answered", 2), KeyState::OtherRequest),
        (request("close", "answered", 1), KeyState::New),
        (request("open", "lost", 1), KeyState::Reply(reply.clone())),
        (request("open", "lost", 2), KeyState::OtherRequest),
        (request_of(("bob", "token"), "open", "held", 1), KeyState::New),
        (request_of(("bob", "token"), "open", "answered", 1), KeyState::New),
        (request_of(("bob", "token"), "open", "lost", 1), KeyState::New),
        (request_of(("ada", "other"), "open", "answered", 1), KeyState::OtherRequest),
        (request_of(("ada", "other"), "open", "lost", 1), KeyState::OtherRequest),
        (request("open", "held-by-older", 1), KeyState::Running),
        (request("open", "older", 1), KeyState::Reply(reply.clone())),
        (request("open", "older", 2), KeyState::OtherRequest),
    ] {
        assert_eq!(claim(&mut tx, &request).await.unwrap(), expected, "{request:?}");
        let new_keys = claim_new(&mut tx, request.operation, &[&request]).await.unwrap();
        assert_eq!(new_keys.contains(&request.scope), expected == KeyState::New, "{request:?}");

        let answer = match expected {
            KeyState::New => None,
            KeyState::Reply(_) => Some((201, Value::from(7))),
            KeyState::Running => Some((409, serde_json::to_value(in_progress().document()).unwrap())),
            KeyState::OtherRequest => Some((422, serde_json::to_value(reused().document()).unwrap())),
        };
        let claimed = claim_in_sql(&mut tx, &request).await;
        assert_eq!((claimed.status, claimed.body), answer.unzip(), "{request:?}");
    }
}
