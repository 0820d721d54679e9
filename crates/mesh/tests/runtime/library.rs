//! Plays a program on a library, for races that the suite of the real libraries cannot arrange.

use std::sync::OnceLock;

use sagamesh::Verdict;
use sagamesh::remote::HandlerKind;
use sagamesh::testing::TestBed;
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use crate::fixtures::library::on_library;
use crate::probe::Opened;
use crate::world::{count, database, execute};

#[tokio::test]
async fn a_step_is_asked_again_without_an_attempt_until_the_state_that_it_got_is_still_stored() {
    static POOL: OnceLock<PgPool> = OnceLock::new();
    // Another replica commits a step during each request, more often than other conflicts are tried. A transaction around the
    // request would block it.
    let overtake = "insert into mesh.saga_state as s (saga, key, state) values ('tally', '42', '1')
                    on conflict (saga, key) do update set state = to_json(s.state::text::int + 1) where s.state::text::int < 7";
    let step = move |request: Value| async move {
        execute(POOL.get().unwrap(), overtake).await;
        let seen = request["state"].as_i64().unwrap_or_default();
        let effect =
            json!({ "do": "publish", "type": "probe.answered.v1", "key": request["key"], "data": { "n": seen } });
        Ok(json!({ "state": seen + 100, "effects": [effect] }))
    };
    let database = database().await;
    let pool = POOL.get_or_init(|| database.pool().clone());
    let kind = HandlerKind::LibraryStep { saga: "tally", version: 1, key: Some("n"), has_transaction: false };
    let bed = TestBed::new(on_library::<Opened, _>(kind, step), pool.clone());

    let verdicts = bed.deliver(&Opened { id: Uuid::from_u128(1), n: 42 }).await.unwrap();

    assert_eq!(verdicts, [("played", Verdict::Handled)]);
    assert_eq!(count(pool, "select state::text::bigint from mesh.saga_state where key = '42'").await, 107);
    let published = sqlx::query_as("select partition_key, convert_from(payload, 'UTF8') from mesh.outbox");
    let published: Vec<(String, String)> = published.fetch_all(pool).await.unwrap();
    assert_eq!(published, [("42".to_owned(), r#"{"n":7}"#.to_owned())]);
}

#[tokio::test]
async fn a_state_and_its_deadlines_are_found_under_a_uuid_in_either_case() {
    let id = Uuid::from_u128(0xabc);
    let step = move |request: Value| async move {
        let seen = request["state"].as_i64();
        let key = if seen.is_some() { id.to_string() } else { id.to_string().to_uppercase() };
        let deadline =
            json!({ "do": "schedule", "type": "probe.answered.v1", "key": key, "data": {}, "delay_ms": 60_000 });
        let effects = match seen {
            None => json!([deadline]),
            Some(1) => json!([{ "do": "cancel", "event": "probe.answered", "key": key }, deadline]),
            Some(_) => json!([]),
        };
        Ok(json!({ "state": seen.unwrap_or_default() + 1, "ended": seen == Some(2), "effects": effects }))
    };
    let database = database().await;
    let pool = database.pool();
    let kind = HandlerKind::LibraryStep { saga: "tally", version: 1, key: None, has_transaction: false };
    let bed = TestBed::new(on_library::<Opened, _>(kind, step), pool.clone());
    let scheduled = "select count(*) from mesh.scheduled";
    bed.deliver(&Opened { id, n: 1 }).await.unwrap();
    execute(pool, "update mesh.saga_state set key = upper(key)").await;

    bed.deliver(&Opened { id, n: 2 }).await.unwrap();
    assert_eq!(count(pool, scheduled).await, 1, "the new deadline has replaced the one in capitals");
    let read = format!("select (mesh.read_saga('tally', '{id}')::json ->> 'state')::bigint");
    assert_eq!(sqlx::query_scalar::<_, i64>(sqlx::AssertSqlSafe(read)).fetch_one(pool).await.unwrap(), 2);
    let mut undone = pool.begin().await.unwrap();
    let cancel = sqlx::query_scalar::<_, i32>("select mesh.cancel_scheduled('probe.answered', upper($1))");
    assert_eq!(cancel.bind(id.to_string()).fetch_one(&mut *undone).await.unwrap(), 1);
    undone.rollback().await.unwrap();

    bed.deliver(&Opened { id, n: 3 }).await.unwrap();
    assert_eq!(count(pool, scheduled).await, 0, "the end of the state in capitals cancels the deadline in lower case");
    assert_eq!(count(pool, "select sum(steps)::bigint from mesh.saga_state where key = upper(key)").await, 3);
}
