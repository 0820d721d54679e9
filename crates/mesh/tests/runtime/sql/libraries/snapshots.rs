//! Above `read committed`, a snapshot is older than the locks that follow it. A claim that it would mislead fails with a
//! serialization failure, and the next run is right.

use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool, PgTransaction};

use super::set_based::request;
use super::{APPLY, CLAIM, REQUEST, call, publish, tickets};
use crate::world::{count, database, execute};

const LEVELS: [&str; 2] =
    ["begin isolation level repeatable read; select 1", "begin isolation level serializable; select 1"];
const UUID: &str = "0198c0de-0000-7000-8000-00000000abcd";

async fn begin(pool: &PgPool, level: &'static str) -> PgTransaction<'static> {
    pool.begin_with(level).await.unwrap()
}

/// Handles a delivery that publishes under the key `k`. Returns false if it was not claimed.
async fn deliver(mut tx: PgTransaction<'_>, event: u128) -> Result<bool, String> {
    let list = tickets(&mut tx, &[event], json!({})).await;
    if call(&mut tx, CLAIM, list).await?[0].is_null() {
        return Ok(false);
    }
    call(&mut tx, APPLY, json!({ "effects": [[publish(&json!({}))]] })).await?;
    tx.commit().await.unwrap();
    Ok(true)
}

#[track_caller]
fn assert_conflict<T: std::fmt::Debug>(outcome: Result<T, String>) {
    let error = outcome.unwrap_err();
    assert!(error.starts_with("40001 "), "{error}");
}

#[tokio::test]
async fn a_delivery_is_claimed_once_and_its_key_is_numbered_in_the_order_of_commits() {
    for level in LEVELS {
        let database = database().await;
        let pool = database.pool();
        for (first, second, is_claimed_later) in [(7, 7, false), (8, 9, true)] {
            let late = begin(pool, level).await;
            assert_eq!(deliver(begin(pool, level).await, first).await, Ok(true));
            assert_conflict(deliver(late, second).await);
            assert_eq!(deliver(begin(pool, level).await, second).await, Ok(is_claimed_later));
        }
        let versions = sqlx::query_scalar::<_, i64>("select key_version from mesh.outbox order by seq");
        assert_eq!(versions.fetch_all(pool).await.unwrap(), [1, 2, 3]);
    }
}

#[tokio::test]
async fn no_snapshot_hides_a_rebuild_from_a_claim() {
    let database = database().await;
    let pool = database.pool();
    execute(pool, "insert into mesh.rebuild (subscriber, requested_by, reason) values ('note', '', '')").await;
    for (level, event) in LEVELS.into_iter().zip([7, 8]) {
        execute(pool, "update mesh.rebuild set state = 'finished'").await;
        assert_eq!(deliver(begin(pool, level).await, event).await, Ok(true));
        let late = begin(pool, level).await;
        execute(pool, "update mesh.rebuild set state = 'resetting'").await;
        assert_conflict(deliver(late, 9).await);
        assert_eq!(deliver(begin(pool, level).await, 9).await, Ok(false));
    }
}

#[tokio::test]
async fn no_snapshot_hides_a_stored_reply_from_a_request() {
    let database = database().await;
    let pool = database.pool();
    for (level, key) in LEVELS.into_iter().zip([UUID, "0198c0de-0000-7000-8000-00000000abce"]) {
        let mut late = begin(pool, level).await;
        let mut first = begin(pool, level).await;
        call(&mut first, REQUEST, request(key)).await.unwrap();
        call(&mut first, APPLY, json!({ "effects": [[]], "reply": { "status": 204 } })).await.unwrap();
        first.commit().await.unwrap();
        assert_conflict(call(&mut late, REQUEST, request(key)).await);
        late.rollback().await.unwrap();
        let mut again = begin(pool, level).await;
        assert_eq!(call(&mut again, REQUEST, request(key)).await.unwrap()["replayed"], true);
    }
    assert_eq!(count(pool, "select count(*) from mesh.idempotency where status = 204").await, 2);
}

/// Runs a request of this build, or one of a library of 0.6.0. The two builds have different names for its caller.
async fn request_once(mut tx: PgTransaction<'_>, key: &str, is_old: bool) -> Result<(), String> {
    let mut request = request(key);
    request["user_id"] = json!(if is_old { "5" } else { "acme/5" });
    request["credentials"] = json!(is_old.then_some(""));
    call(&mut tx, REQUEST, request).await?;
    call(&mut tx, APPLY, json!({ "effects": [[]], "reply": { "status": 204 } })).await?;
    tx.commit().await.map_err(|error| error.to_string())
}

#[tokio::test]
async fn no_snapshot_hides_a_key_of_the_other_build() {
    let database = database().await;
    for (index, level) in LEVELS.into_iter().enumerate() {
        for is_old_first in [true, false] {
            let key = format!("{index}-{is_old_first}");
            let late = begin(database.pool(), level).await;
            request_once(begin(database.pool(), level).await, &key, is_old_first).await.unwrap();
            assert_conflict(request_once(late, &key, !is_old_first).await);
        }
    }
}

#[tokio::test]
async fn serializable_requests_with_different_keys_or_callers_do_not_conflict() {
    let database = database().await;
    let mut running = Vec::new();
    for (key, user) in [("a", None), ("b", None), ("c", Some("ada")), ("c", Some("bob")), ("d", Some("ada"))] {
        let mut tx = begin(database.pool(), LEVELS[1]).await;
        let mut request = request(key);
        request["user_id"] = json!(user);
        call(&mut tx, REQUEST, request).await.unwrap();
        running.push(tx);
    }
    for (key, tx) in running.iter_mut().enumerate() {
        let mut event = publish(&json!({}));
        event["key"] = json!(key.to_string());
        call(tx, APPLY, json!({ "effects": [[event]], "reply": { "status": 204 } })).await.unwrap();
    }
    for tx in running {
        tx.commit().await.unwrap();
    }
}

/// Runs a library's step, and returns the state that it has found.
async fn step(db: &mut PgConnection, event: u128, key: &str) -> Result<Value, String> {
    let list = tickets(db, &[event], json!({ "step": { "saga": "s", "key": key } })).await;
    let locked = call(db, CLAIM, list).await?[0]["saga"].take();
    let left = json!({ "key": locked["key"], "state": { "event": event }, "version": 1, "ended": false });
    let apply = sqlx::query(r#"select mesh.apply_step('{"effects": [[]]}', $1)"#).bind(left.to_string());
    apply.execute(db).await.unwrap();
    Ok(locked["state"].clone())
}

#[tokio::test]
async fn no_snapshot_hides_a_saga_under_another_spelling_of_its_key() {
    let database = database().await;
    let pool = database.pool();
    let upper = UUID.to_uppercase();
    let mixed = UUID.replace('a', "A");
    for level in LEVELS {
        for (first_key, second_key) in [(UUID, &*upper), (&upper, UUID), (&mixed, &upper), (&upper, &mixed)] {
            execute(pool, "delete from mesh.saga_state; delete from mesh.inbox").await;
            let mut late = begin(pool, level).await;
            let mut first = pool.begin().await.unwrap();
            step(&mut first, 7, first_key).await.unwrap();
            first.commit().await.unwrap();
            assert_conflict(step(&mut late, 8, second_key).await);
            late.rollback().await.unwrap();
            let mut again = begin(pool, level).await;
            assert_eq!(step(&mut again, 8, second_key).await, Ok(json!({ "event": 7 })));
            again.commit().await.unwrap();
            assert_eq!(count(pool, "select count(*) from mesh.saga_state").await, 1);
        }
    }
}
