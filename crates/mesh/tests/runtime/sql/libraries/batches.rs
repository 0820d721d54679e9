//! A library's batch commits only in a plain schema, and no member relies on a later one.

use serde_json::{Value, json};
use sqlx::PgConnection;

use super::set_based::APPLY_BATCH;
use super::{CLAIM, call, run, state, tickets};
use crate::world::{database, execute};

const HISTORY: &str = "create table history (transaction bigint default txid_current())";

async fn claim(db: &mut PgConnection, more: Value) {
    let list = tickets(db, &[7, 8], more).await;
    call(db, CLAIM, list).await.unwrap();
}

async fn begin_batch(db: &mut PgConnection) -> Result<Value, String> {
    let begun: String = sqlx::query_scalar("select mesh.begin_batch()").fetch_one(db).await.map_err(state)?;
    Ok(serde_json::from_str(&begun).unwrap())
}

#[tokio::test]
async fn a_migration_during_a_batch_fails_it_and_the_next_one_gets_the_reason() {
    let database = database().await;
    let mut tx = database.pool().begin().await.unwrap();
    claim(&mut tx, json!({ "batch": 50 })).await;
    assert_eq!(begin_batch(&mut tx).await.unwrap(), json!({ "not_plain": null, "within_ms": 50, "states": null }));
    execute(database.pool(), HISTORY).await;
    let error = call(&mut tx, APPLY_BATCH, json!([{ "effects": [] }, { "effects": [] }])).await.unwrap_err();
    assert!(error.starts_with("55000 "), "{error}");
    tx.rollback().await.unwrap();

    let mut tx = database.pool().begin().await.unwrap();
    claim(&mut tx, json!({})).await;
    let reason =
        "the column transaction of table public.history has a default that reads the identity of its transaction";
    assert_eq!(begin_batch(&mut tx).await.unwrap()["not_plain"], reason);
}

#[tokio::test]
async fn a_later_member_cannot_repair_the_deferred_violation_of_an_earlier_one() {
    let database = database().await;
    let schema =
        "create table parent (n int primary key); create table child (n int references parent initially deferred)";
    execute(database.pool(), schema).await;
    let mut tx = database.pool().begin().await.unwrap();
    claim(&mut tx, json!({})).await;
    assert_eq!(begin_batch(&mut tx).await.unwrap()["not_plain"], Value::Null);
    assert!(run(&mut tx, "insert into child values (1)").await.unwrap_err().starts_with("23503 "));
}

#[tokio::test]
async fn no_batch_has_two_steps_for_one_state() {
    let database = database().await;
    let mut tx = database.pool().begin().await.unwrap();
    claim(&mut tx, json!({ "step": { "saga": "s", "key": "k" } })).await;
    assert!(begin_batch(&mut tx).await.unwrap_err().starts_with("21000 "));
}
