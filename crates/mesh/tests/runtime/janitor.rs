//! The janitor removes expired rows, keeps those that wait for an operator, and blocks no writer.

use std::time::Duration;

use sagamesh::clock::{Clock, System};
use sagamesh::config::Config;
use sagamesh::testing::{Running, message};
use sagamesh_testkit::wait;
use serde_json::json;
use sqlx::PgPool;
use uuid::Uuid;

use crate::fixtures::rows::sent;
use crate::probe::{AnswerOpened, Opened, service};
use crate::world::{PATIENCE, World, count, database, durable, execute, metrics, stream, until_open};

const DAY: Duration = Duration::from_secs(86_400);

/// A world whose stream retains events for 14 days.
async fn world() -> World {
    let mut aging = stream();
    aging["max_age"] = json!(u64::try_from((14 * DAY).as_nanos()).unwrap());
    let world = World::declared(&aging, &durable()).await;
    // These tests record events as published that were never on the stream, so reconcile must not run.
    execute(world.pool(), "delete from mesh.task_lease where task = 'reconcile'").await;
    world
}

/// Retains published events for 14 days, settled deliveries for 28, and stored replies for 7.
fn config(world: &World) -> Config {
    let mut config = world.config();
    config.retention.redrive_horizon = 14 * DAY;
    config
}

/// Creates the partitions of a past day, as 0.3.0 created them on that day.
async fn partitions_of(pool: &PgPool, days_ago: i32) {
    let both = "select mesh.ensure_partition(kept, (now() at time zone 'UTC')::date - $1)
                from unnest(array['outbox_sent', 'inbox']) kept";
    sqlx::query(both).bind(days_ago).execute(pool).await.unwrap();
}

/// A UUIDv7 of a flow that began `days_ago` days ago, with `low` in its low bits.
fn id_of(days_ago: u64, low: u128) -> Uuid {
    let begun = System.now().as_offset() - u32::try_from(days_ago).unwrap() * DAY;
    let millis = u128::try_from(begun.unix_timestamp_nanos()).unwrap() / 1_000_000;
    Uuid::from_u128((millis << 80) | (7 << 76) | (2 << 62) | low)
}

fn settled(id: Uuid, days_ago: i32) -> String {
    format!(
        "insert into mesh.inbox (event_id, subscriber, settled_at)
         values ('{id}', 'answer-opened', now() - interval '{days_ago} days');"
    )
}

fn dead_letter_row(id: u32, state: &str) -> String {
    format!(
        "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                       subject, headers, payload, stream_sequence, build, parked_at)
         values ('s', '{}', 't', 'k{id}', '{state}', 'r', 'd', 1, 's', '[]', '', 1, 'b', now() - interval '3000 days');",
        Uuid::from_u128(id.into())
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_rows_are_removed_and_waiting_dead_letters_stay() {
    let world = world().await;
    let pool = world.pool();
    for days_ago in [10, 20, 21, 40, 50] {
        partitions_of(pool, days_ago).await;
    }
    let mut rows = vec![sent(20), sent(21), sent(10), sent(30), sent(0)];
    rows.extend([settled(id_of(40, 1), 40), settled(id_of(33, 2), 33), settled(id_of(20, 3), 20)]);
    // An old flow that had an event yesterday.
    rows.extend([settled(id_of(50, 4), 49), settled(id_of(50, 5), 1)]);
    rows.extend([dead_letter_row(1, "parked"), dead_letter_row(2, "dead")]);
    rows.extend([8, 6].map(|days| {
        format!(
            "insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, created_at)
             values ('o', 'k{days}', '', gen_random_uuid(), 201, '[]', '', now() - interval '{days} days');"
        )
    }));
    rows.extend([15, 13].map(|days| {
        format!("insert into mesh.request values (gen_random_uuid(), '', now() - interval '{days} days');")
    }));
    rows.extend([29, 27].map(|days| {
        format!(
            "insert into mesh.delivery_attempt (event_id, subscriber, attempts, first_at)
             values (gen_random_uuid(), 's', 1, now() - interval '{days} days');"
        )
    }));
    rows.extend([dead_letter_row(3, "dead"), dead_letter_row(4, "dead")]);
    rows.extend([(3, 91), (4, 89)].map(|(id, days)| {
        format!(
            "update mesh.dead_letter set state = 'discarded', discarded_at = now() - interval '{days} days'
             where partition_key = 'k{id}';
             insert into mesh.operation (operation_id, token, action, reason, requested_by, rate_per_second, state, finished_at)
             values (gen_random_uuid(), gen_random_uuid(), 'discard', 'r', 'o', 1, 'finished', now() - interval '{days} days');"
        )
    }));
    execute(pool, rows.concat()).await;
    let running = Running::start(service(), config(&world)).await.unwrap();
    let old_partitions = "select count(*) from pg_inherits i join pg_class c on c.oid = i.inhrelid
                          where i.inhparent in ('mesh.outbox_sent'::regclass, 'mesh.inbox'::regclass)
                            and c.relname ~ '_[0-9]{8}$' and right(c.relname, 8) < to_char(now(), 'YYYYMMDD')";
    // Remaining partitions: day 10 of the published events; days 10, 20 and 21 of the inbox.
    world.until_count(old_partitions, 1 + 3).await;
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    world.until_count("select count(*) from mesh.inbox", 2).await;
    world.until_count("select count(*) from mesh.idempotency", 1).await;
    world.until_count("select count(*) from mesh.request", 1).await;
    world.until_count("select count(*) from mesh.delivery_attempt", 1).await;
    world.until_count("select count(*) from mesh.dead_letter where state = 'discarded'", 1).await;
    world.until_count("select count(*) from mesh.operation", 1).await;
    let waiting = "select count(*) from mesh.dead_letter where state <> 'discarded'";
    assert_eq!(world.count(waiting).await, 2, "they wait for a person");
    assert_eq!(world.count("select count(*) from mesh.idempotency where key = 'k6'").await, 1);
    let of_yesterday = "select count(*) from mesh.inbox where settled_at > now() - interval '2 days'";
    assert_eq!(world.count(of_yesterday).await, 1);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_inbox_and_the_sent_events_follow_an_extended_stream() {
    let world = world().await;
    let jetstream = world.jetstream().await;
    let mut extended = jetstream.get_stream(sagamesh::STREAM).await.unwrap().cached_info().config.clone();
    extended.metadata.insert("mesh.retention.declared_age".to_owned(), extended.max_age.as_nanos().to_string());
    extended.max_age = 30 * DAY;
    jetstream.update_stream(extended).await.unwrap();
    execute(world.pool(), [sent(29), sent(31), settled(id_of(59, 1), 59), settled(id_of(61, 2), 61)].concat()).await;
    let mut config = config(&world);
    config.retention.inbox = Some(28 * DAY);
    let running = Running::start(service(), config).await.unwrap();
    world.until_count("select count(*) from mesh.inbox", 1).await;
    assert_eq!(world.count("select count(*) from mesh.outbox_sent").await, 1);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attempt_counts_of_handled_deliveries_are_removed() {
    let world = world().await;
    let counted = "insert into mesh.inbox (event_id, subscriber) select event_id, subscriber from mesh.dead_letter;
                   insert into mesh.delivery_attempt (event_id, subscriber, attempts)
                   select event_id, unnest(array[subscriber, 'still-at-it']), 2 from mesh.inbox;";
    execute(world.pool(), settled(id_of(0, 1), 0) + &dead_letter_row(2, "dead") + counted).await;
    let running = Running::start(service(), config(&world)).await.unwrap();
    world.until_count("select count(*) from mesh.delivery_attempt where subscriber = 'answer-opened'", 0).await;
    assert_eq!(world.count("select count(*) from mesh.delivery_attempt").await, 3);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_duplicate_inside_the_horizon_is_still_a_duplicate() {
    let world = world().await;
    let id = id_of(28, 1);
    // The second row is expired, and its removal shows that the janitor has run.
    execute(world.pool(), [settled(id, 27), settled(id_of(40, 2), 29)].concat()).await;
    let subscriber = AnswerOpened::always();
    let running = Running::start(service().subscribe(subscriber.clone()), config(&world)).await.unwrap();
    world.until_count("select count(*) from mesh.inbox", 1).await;
    let event = message(&Opened { id: Uuid::from_u128(1), n: 1 }, id).unwrap();
    world.publish(&event, "late").await;
    world.until_acknowledged(1).await;
    assert!(subscriber.entries().is_empty(), "it was settled 27 days ago");
    assert_eq!(world.count("select count(*) from effect").await, 0);
    running.stop().await.unwrap();
}

/// Fills the inbox's partition of a past day with deliveries that were settled `settled_ago` days ago.
fn settled_in_bulk(days_ago: u64, settled_ago: u32, rows: u32) -> String {
    format!(
        "insert into mesh.inbox (event_id, subscriber, settled_at)
         select '{}', 'of-{settled_ago}-' || n, now() - interval '{settled_ago} days' from generate_series(1, {rows}) n;",
        id_of(days_ago, 0)
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_that_old_flows_have_pinned_go_under_traffic_and_no_delivery_repeats() {
    const DAYS: [u16; 3] = [50, 200, 400];
    let world = world().await;
    let mut handled = Vec::new();
    for days_ago in DAYS {
        partitions_of(world.pool(), days_ago.into()).await;
        let last_week = id_of(days_ago.into(), 1);
        execute(world.pool(), settled_in_bulk(days_ago.into(), 50, 100) + &settled(last_week, 7)).await;
        handled.push(last_week);
    }
    let running = Running::start(service().subscribe(AnswerOpened::always()), config(&world)).await.unwrap();
    let mut published = 0;
    let mut deliver = async |ids: &[Uuid]| {
        for &id in ids {
            published += 1;
            world.publish(&message(&Opened { id, n: 1 }, id).unwrap(), &published.to_string()).await;
        }
        until_open(&world.jetstream().await, 0).await;
    };

    let partitions = "select count(*) from pg_inherits where inhparent = 'mesh.inbox'::regclass";
    let renew = async {
        while world.count(partitions).await > 1 {
            let renewals = DAYS.map(|days_ago| id_of(days_ago.into(), handled.len() as u128));
            deliver(&renewals).await;
            handled.extend(renewals);
        }
    };
    tokio::time::timeout(PATIENCE, renew).await.expect("the partitions stay");
    deliver(&handled).await;

    let handled = i64::try_from(handled.len()).unwrap();
    assert_eq!(world.count("select count(*) from mesh.inbox").await, handled);
    assert_eq!(world.count("select count(*) from effect").await, handled - 3, "last week's had no effect today");
    running.stop().await.unwrap();
}

const MERGE: &str = "select count(mesh.drop_partition('inbox', now() - interval '28 days'))";

#[tokio::test]
async fn a_look_up_that_waits_for_a_merge_sees_the_rows_that_moved() {
    let database = database().await;
    let pool = database.pool();
    let id = id_of(50, 1);
    partitions_of(pool, 50).await;
    execute(pool, settled(id, 1)).await;
    let mut janitor = pool.begin().await.unwrap();
    sqlx::query(MERGE).execute(&mut *janitor).await.unwrap();
    let look_up = "select is_settled from mesh.look_up_claims(array[$1::uuid], '{answer-opened}', '{key}')";
    let commit = async {
        let waiting =
            "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and datname = current_database()";
        let waits = || async { if count(pool, waiting).await > 0 { Ok(()) } else { Err("it does not") } };
        wait::until("the look-up to wait", PATIENCE, waits).await.unwrap();
        janitor.commit().await.unwrap();
    };
    let (is_settled, ()) =
        tokio::join!(sqlx::query_scalar::<_, Option<bool>>(look_up).bind(id).fetch_one(pool), commit);
    assert_eq!(is_settled.unwrap(), Some(true));
}

#[tokio::test]
async fn a_partition_with_too_many_rows_to_move_loses_only_its_expired_ones() {
    let database = database().await;
    partitions_of(database.pool(), 50).await;
    execute(database.pool(), settled_in_bulk(50, 50, 10) + &settled_in_bulk(50, 1, 50_001)).await;
    assert_eq!(count(database.pool(), MERGE).await, 0);
    assert_eq!(count(database.pool(), "select count(*) from mesh.inbox").await, 50_001);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_round_reads_no_rows_that_are_still_needed() {
    let world = world().await;
    // Each table has 3,000 rows, of which the first has expired.
    let rows = "
        create temporary table aged as
        select n, gen_random_uuid() as id, now() - (n = 1)::int * interval '30 days' as at from generate_series(1, 3000) n;
        insert into mesh.inbox (event_id, subscriber, settled_at) select id, 's', at from aged;
        insert into mesh.request (event_id, request, recorded_at) select id, '', at from aged;
        insert into mesh.found_rows (event_id, handler, tables, recorded_at) select id, 's', '', at from aged;
        insert into mesh.call (event_id, subscriber, attempts, called_at) select id, 's', 1, at from aged;
        insert into mesh.saga_step (event_id, subscriber, saga, key, version, steps, handled_at)
        select id, 's', 's', n, 1, 1, at from aged;
        insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, created_at)
        select 'o', n, '', id, 201, '[]', '', at from aged;
        analyze mesh.inbox, mesh.request, mesh.found_rows, mesh.call, mesh.saga_step, mesh.idempotency";
    execute(world.pool(), rows).await;
    let running = Running::start(service(), config(&world)).await.unwrap();
    world.until_count("select count(*) from mesh.saga_step where handled_at < now() - interval '29 days'", 0).await;
    // A session reports its statistics when it ends.
    running.stop().await.unwrap();
    world
        .until_count(
            "select count(*) from pg_stat_user_tables where schemaname = 'mesh' and n_tup_ins = 3000 and n_tup_del = 1",
            6,
        )
        .await;
    let scanned = "select relname::text from pg_stat_user_tables
                   where schemaname = 'mesh' and n_tup_ins = 3000 and seq_tup_read + idx_tup_fetch >= 2999";
    assert_eq!(sqlx::query_scalar::<_, String>(scanned).fetch_all(world.pool()).await.unwrap(), [""; 0]);
}

/// Fails with all metrics unless this series is among them.
async fn is_counted(running: &Running, series: &str) -> Result<(), String> {
    let text = metrics(running).await;
    if text.lines().any(|line| line.starts_with(series)) { Ok(()) } else { Err(text) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_a_busy_partition_is_retried_and_blocks_no_writer() {
    let world = world().await;
    partitions_of(world.pool(), 20).await;
    execute(world.pool(), sent(20)).await;
    // A reader that has locked only the parent table, not yet the partitions.
    let mut reader = world.pool().begin().await.unwrap();
    sqlx::query("lock table only mesh.outbox_sent in access share mode").execute(&mut *reader).await.unwrap();
    let running = Running::start(service(), config(&world)).await.unwrap();
    wait::until("the janitor to give way", PATIENCE, || async {
        // Without its lock timeout the janitor would wait for the reader, and this writer for the janitor.
        execute(world.pool(), sent(0)).await;
        is_counted(&running, "janitor_failures_total{reason=\"held\"}").await
    })
    .await
    .unwrap();
    let old = "select count(*) from mesh.outbox_sent where sent_at < now() - interval '14 days'";
    assert_eq!(world.count(old).await, 1, "the reader is still there");
    reader.commit().await.unwrap();
    world.until_count(old, 0).await;
    // The janitor counts a drop only after its commit.
    let removed = "janitor_partitions_removed_total{table=\"outbox_sent\"}";
    wait::until(removed, PATIENCE, || is_counted(&running, removed)).await.unwrap();
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_stream_with_a_limit_has_a_forecast_among_the_metrics() {
    let mut limited = stream();
    limited["max_bytes"] = json!(1_000_000);
    let world = World::declared(&limited, &durable()).await;
    let running = world.run(service()).await;
    // Tests share one recorder, so the values are tested through `doctor`.
    for series in ["stream_full_in_seconds ", "stream_used_ratio ", "stream_replicas_behind "] {
        wait::until(series, PATIENCE, || is_counted(&running, series)).await.unwrap();
    }
    running.stop().await.unwrap();
}

#[tokio::test]
async fn too_short_an_inbox_retention_is_refused_at_startup() {
    let world = world().await;
    let mut config = config(&world);
    config.retention.inbox = Some(27 * DAY);
    let refused = format!("{:#}", Running::start(service(), config.clone()).await.unwrap_err());
    for part in ["MESH_INBOX_RETENTION_DAYS=27", "14 days (max_age)", "MESH_REDRIVE_HORIZON_DAYS adds 14", "28"] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
    config.retention.inbox = Some(28 * DAY);
    Running::start(service(), config).await.unwrap().stop().await.unwrap();
}
