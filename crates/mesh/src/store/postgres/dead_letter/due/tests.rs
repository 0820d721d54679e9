use super::*;
use crate::postgres::schema;

/// Parks deliveries for the subscriber `s`. `rows` selects each one's number, key, reason, retry time and tenant.
async fn park(pool: &PgPool, rows: &'static str) {
    let insert = format!(
        "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject,
                                       headers, payload, stream_sequence, build, retry_at, retry_delay, tenant)
         select 's', gen_random_uuid(), 't', key, 'parked', reason, '', 1, 's', '[]', '', n, 'b',
                now() + seconds * interval '1 second', greatest(seconds, 0), tenant::bigint
         from ({rows}) given (n, key, reason, seconds, tenant)"
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(insert)).execute(pool).await.unwrap();
}

async fn due_keys(pool: &PgPool, cursor: &mut Cursor) -> Vec<String> {
    let subscribers = Subscribers { names: vec!["s".to_owned()], longest_wait: 60.0, time_limits: Vec::new() };
    poll(pool, "s", cursor, &subscribers).await.unwrap().into_iter().map(|first| first.key).collect()
}

#[tokio::test]
async fn the_longest_overdue_comes_first_and_key_order_holds() {
    let database = schema::migrated().await;
    // A hundred that have just failed once more are earlier in the stream than one that has waited for an hour.
    let rows = "select n, 'key ' || least(n, 101), case when n > 101 then 'behind' else 'retrying' end,
                       case when n < 101 then -1 when n = 101 then -3600 end, null from generate_series(1, 102) n";
    park(database.pool(), rows).await;
    let keys = due_keys(database.pool(), &mut Cursor::default()).await;
    assert_eq!((keys.len(), keys[..3].join(", ")), (100, "key 101, key 1, key 2".to_owned()));
}

#[tokio::test]
async fn tenants_take_turns() {
    let database = schema::migrated().await;
    let rows = "select n, n::text, 'retrying', n - 1000, (n > 500)::integer from generate_series(1, 502) n";
    park(database.pool(), rows).await;
    assert_eq!(due_keys(database.pool(), &mut Cursor::default()).await[..5], ["1", "501", "2", "502", "3"]);
}

#[tokio::test]
async fn a_retry_time_from_before_the_clock_was_set_back_is_due() {
    let database = schema::migrated().await;
    park(
        database.pool(),
        "values (1, 'asked for an hour', 'retrying', 3600, null), (2, 'set back', 'retrying', 1, null)",
    )
    .await;
    let set_back = "update mesh.dead_letter set retry_at = retry_at + interval '1 hour' where stream_sequence = 2";
    sqlx::raw_sql(set_back).execute(database.pool()).await.unwrap();
    assert_eq!(due_keys(database.pool(), &mut Cursor::default()).await, ["set back"]);
}

#[tokio::test]
async fn polls_reach_every_key_whose_predecessor_is_gone() {
    let database = schema::migrated().await;
    let rows = "select n, 'key ' || n % 250, case when n <= 250 then 'loop' else 'behind' end, null::integer, null
                from generate_series(1, 500) n where n <> 99";
    park(database.pool(), rows).await;
    let mut cursor = Cursor::default();
    let mut found = Vec::new();
    for _ in 0..3 {
        found.extend(due_keys(database.pool(), &mut cursor).await);
    }
    assert_eq!(found, ["key 99"]);
}

#[tokio::test]
async fn a_poll_reads_few_rows_however_many_are_not_due() {
    let database = schema::migrated().await;
    let one = sqlx::postgres::PgPoolOptions::new().max_connections(1);
    let pool = one.connect_with((*database.pool().connect_options()).clone()).await.unwrap();
    // The statements are planned while the table is empty.
    sqlx::raw_sql("vacuum analyze mesh.dead_letter").execute(&pool).await.unwrap();
    due_keys(&pool, &mut Cursor::default()).await;
    // Half wait for an hour, a quarter behind one of those each, and a quarter behind the same one.
    let rows = "select n, case when n <= 15000 then n % 10000 else 0 end::text, 'retrying', case when n <= 10000 then 3600 end,
                       n % 1000 from generate_series(1, 20000) n";
    park(&pool, rows).await;
    let rows_read = async || {
        sqlx::raw_sql("select pg_stat_force_next_flush()").execute(&pool).await.unwrap();
        let read = "select (select sum(idx_tup_read) from pg_stat_user_indexes where relname = 'dead_letter')::bigint + seq_tup_read
                    from pg_stat_user_tables where relname = 'dead_letter'";
        sqlx::query_scalar::<_, i64>(read).fetch_one(&pool).await.unwrap()
    };
    let before = rows_read().await;
    assert!(due_keys(&pool, &mut Cursor::default()).await.is_empty());
    let read = rows_read().await - before;
    assert!((1..1_000).contains(&read), "{read}");
}
