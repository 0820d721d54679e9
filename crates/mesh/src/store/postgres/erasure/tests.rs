use capture::erasure::{Query, Request, step_id};

use super::*;
use crate::postgres::schema;

async fn execute(pool: &PgPool, sql: &'static str) {
    sqlx::raw_sql(sql).execute(pool).await.unwrap();
}

async fn names(pool: &PgPool, sql: &'static str) -> Vec<String> {
    sqlx::query_scalar(sql).fetch_all(pool).await.unwrap()
}

async fn erase(pool: &PgPool, query: Query) {
    let order = Order { id: Uuid::nil(), who: String::new(), reason: String::new(), force: true, head: 0..0 };
    let mut request = Request { query, order: Some(order), cursor: None };
    loop {
        let next = SqlEraser(pool.clone()).page(&mut Search::new(&request).unwrap()).await.unwrap();
        request.cursor = next;
        if request.cursor.is_none() {
            return;
        }
    }
}

#[tokio::test]
async fn a_flow_takes_the_replies_of_its_requests_and_a_value_every_encrypted_one_but_their_keys_stay() {
    const REPLIES: &str = "
        select concat_ws(' ', key, status, nullif(encode(body, 'escape'), ''), encode(encrypted_reply, 'escape'))
        from mesh.idempotency order by key";
    let database = schema::migrated().await;
    let pool = database.pool();
    let stored = r#"
        insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, encrypted_reply)
        select 'order', key, '', lpad(root, 32, '0')::uuid, status, '[]', body::bytea, encrypted::bytea
        from (values ('a', '1', 410, '', 'sealed'), ('b', '2', 410, '', 'sealed'), ('c', '3', 410, '', 'sealed'),
                     ('d', '4', 200, '"ann@x.org"', null), ('e', '5', 200, '7', null)) as _ (key, root, status, body, encrypted);
        insert into mesh.request (event_id, flow_id, request) values (lpad('2', 32, '0')::uuid, lpad('9', 32, '0')::uuid, '{}')"#;
    execute(pool, stored).await;

    // The request of `b` has continued the flow without publishing.
    erase(pool, Query { flows: [Uuid::from_u128(9)].into(), events: [Uuid::from_u128(1)].into(), value: None }).await;
    assert_eq!(names(pool, REPLIES).await, ["a 410", "b 410", "c 410 sealed", r#"d 200 "ann@x.org""#, "e 200 7"]);

    erase(pool, Query { value: Some("ann@x.org".to_owned()), ..Query::default() }).await;
    assert_eq!(names(pool, REPLIES).await, ["a 410", "b 410", "c 410", "d 410", "e 200 7"]);
}

#[tokio::test]
async fn a_state_of_an_earlier_release_goes_with_the_record_of_its_last_step() {
    let database = schema::migrated().await;
    let stored = "
        insert into mesh.saga_state (saga, key, state, steps) values ('order', 'R-1', '{}', 1), ('signup', 'R-1', '{}', 1);
        insert into mesh.saga_step (event_id, subscriber, saga, key, version, steps)
        values (lpad('1', 32, '0')::uuid, 'a', 'order', 'R-1', 1, 0)";
    execute(database.pool(), stored).await;
    let events = [step_id(Uuid::from_u128(1), "R-1")].into();
    erase(database.pool(), Query { flows: [ids::flow("R-1")].into(), events, value: None }).await;
    assert_eq!(names(database.pool(), "select saga from mesh.saga_state").await, ["signup"]);
}

#[tokio::test]
async fn no_searched_column_gathers_statistics() {
    let database = schema::migrated().await;
    execute(database.pool(), "select mesh.ensure_partitions(30)").await;
    let gathered = "
        select coalesce(pg_partition_root(c.oid), c.oid)::regclass || '.' || attname
        from pg_attribute join pg_class c on c.oid = attrelid
        where relnamespace = 'mesh'::regnamespace and relkind in ('r', 'p') and attstattarget is distinct from 0";
    let gathered = names(database.pool(), gathered).await;
    assert!(gathered.contains(&"mesh.outbox_sent.event_type".to_owned()));
    for Table { name, texts, bytes, .. } in TABLES {
        for word in [texts, bytes].iter().flat_map(|sql| sql.split([' ', ',', '(', ')'])) {
            assert!(!gathered.contains(&format!("mesh.{name}.{word}")), "{name}.{word}");
        }
    }
}

#[tokio::test]
async fn old_statistics_are_cleared_or_else_reported() {
    const HOLDERS: &str = "select distinct tablename::text from pg_stats s where s::text like '%ann@x.org%' order by 1";
    const VIEWED: &str = "select distinct aggregate_id from mesh.outbox_events";
    let database = schema::migrated().await;
    let pool = database.pool();
    let before_the_upgrade = "
        insert into mesh.key_version values ('ann@x.org', 1), ('bob@x.org', 1);
        insert into mesh.request (event_id, request) select gen_random_uuid(), 'ann@x.org' from generate_series(1, 2);
        insert into mesh.outbox_sent
        select 0, n, gen_random_uuid(), 's', 't', 'ann@x.org', n, '[]', '', now(), now(), 0, 'EVT', now(), n, '2001-01-01'
        from generate_series(1, 2) n;
        alter table mesh.key_version alter partition_key set statistics -1;
        alter table mesh.request alter request set statistics -1;
        alter table mesh.outbox_sent alter partition_key set statistics -1;
        analyze mesh.key_version, mesh.request, mesh.outbox_sent;
        alter table mesh.key_version alter partition_key set statistics 0;
        alter table mesh.request alter request set statistics 0;
        alter table mesh.outbox_sent alter partition_key set statistics 0;
        create view public.requests as select request from mesh.request";
    execute(pool, before_the_upgrade).await;
    assert_eq!(names(pool, HOLDERS).await, ["key_version", "outbox_sent", "outbox_sent_default", "request"]);

    execute(pool, "call mesh.clear_statistics()").await;
    execute(pool, "analyze mesh.key_version, mesh.request, mesh.outbox_sent").await;

    assert_eq!(names(pool, HOLDERS).await, ["request"], "the user's view keeps that column from being altered");
    assert_eq!(names(pool, VIEWED).await, ["ann@x.org"]);
    let request = Request { query: Query::default(), order: None, cursor: Some("[99,0]".to_owned()) };
    let mut search = Search::new(&request).unwrap();
    SqlEraser(pool.clone()).page(&mut search).await.unwrap();
    let places = Vec::from_iter(search.sightings.beyond_reach.iter().filter_map(|place| place.split(':').next()));
    assert_eq!(places, ["pg_stats of request"]);
}
