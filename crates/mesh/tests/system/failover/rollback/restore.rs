//! Tests rollbacks that are easy to misjudge: older than the stream, half loaded, after a crash, or behind an unreadable message.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use envelope::Timestamp;
use futures_util::StreamExt;
use sagamesh::testing::Running;
use sagamesh_testkit::{Postgres, PostgresOptions, wait};
use sqlx::PgPool;
use sqlx::postgres::PgPoolCopyExt;
use time::OffsetDateTime;
use uuid::Uuid;

use super::{Bed, LETTERS, NOTICED, VERIFIED};
use crate::failover::until_status;
use crate::failover::wallet::{BALANCE, bill, deposit, open, start, wallet};
use crate::probe::SERVICE;
use crate::world::{PATIENCE, World, config, count, execute};

const UNCHECKED: &str = "select count(unchecked_until) from mesh.history";

/// Waits until the status that `doctor` shows contains this text, or, unless `is_reported`, no longer does.
async fn until_reported(world: &World, text: &str, is_reported: bool) {
    let client = world.nats.admin().await.unwrap();
    wait::until(text, PATIENCE, || async {
        let status = client.request("mesh.ctl.probe.status", "".into()).await.map_err(|error| error.to_string())?;
        let status = String::from_utf8_lossy(&status.payload).into_owned();
        if status.contains(text) == is_reported { Ok(()) } else { Err(status) }
    })
    .await
    .unwrap();
}

/// Waits until the service has created its partitions, and returns the name of the last one.
async fn last_partition(world: &World) -> String {
    let name =
        "select to_regclass('mesh.outbox_sent_' || to_char((now() at time zone 'UTC')::date + 7, 'YYYYMMDD'))::text";
    wait::until("the partitions", PATIENCE, || async {
        sqlx::query_scalar::<_, Option<String>>(name).fetch_one(world.pool()).await.unwrap().ok_or("none")
    })
    .await
    .unwrap()
}

fn shell(script: &str, arguments: &[&str]) {
    let output = Command::new("bash").args(["-c", script]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn a_restore_older_than_the_stream_is_reported_until_it_is_cleared() {
    let (bed, running) = Bed::start().await;
    let world = &bed.world;
    let replica = bed.lagging().await;
    let backed_up = sqlx::query_scalar("select checkpoint_at from mesh.history").fetch_one(world.pool()).await;
    let backed_up: OffsetDateTime = backed_up.unwrap();
    open(&running, "expires").await;
    bed.until_settled(1).await;
    bill(world, 1, 0).await;
    bed.until_settled(2).await;
    let stream = world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    stream.purge().sequence(2).await.unwrap();
    let first = stream.get_raw_message(2).await.unwrap().time;

    bed.fail_over(replica).await;

    let span = format!("between {} and {}", Timestamp::from_offset(backed_up), Timestamp::from_offset(first));
    assert_eq!((world.count(BALANCE).await, world.count("select count(*) from effect").await), (0, 1));
    execute(world.pool(), "update mesh.history set recovered_at = now() - interval '1 day'").await;
    running.stop().await.unwrap();
    let running = start(world).await;
    until_reported(world, &span, true).await;
    execute(world.pool(), "update mesh.history set unchecked_from = null, unchecked_until = null").await;
    until_reported(world, "went back in time", false).await;
    running.stop().await.unwrap();
}

#[tokio::test]
async fn after_an_erasure_that_the_database_has_lost_nothing_acts_on_stale_state() {
    let (bed, running) = Bed::start().await;
    let world = &bed.world;
    let [ann, bob] = [1, 2].map(Uuid::from_u128);
    deposit(world, 100).await;
    bill(world, 1, 10).await;
    bed.until_settled(2).await;
    let replica = bed.lagging().await;
    bill(world, 1, 20).await;
    bed.until_settled(4).await;
    bill(world, 2, 30).await;
    bed.until_settled(6).await;
    let stream = world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    for erased in 2..=4 {
        stream.delete_message(erased).await.unwrap();
    }

    bed.fail_over(replica).await;

    assert_eq!((world.count(BALANCE).await, world.count(UNCHECKED).await), (60, 1), "only Bob's bill is redone");
    until_reported(world, "timers and scheduled events wait", true).await;
    execute(world.pool(), format!("insert into due values ('{ann}'), ('{bob}')")).await;
    // Deliveries go on, and a checkpoint passes in which the timer would have ticked many times.
    bill(world, 3, 0).await;
    world.until_count("select (checkpoint ->> 'last_sequence')::bigint from mesh.history", 7).await;
    assert_eq!(world.count("select count(outcome) from due").await, 0);

    execute(world.pool(), "update mesh.history set unchecked_from = null, unchecked_until = null").await;
    world.until_count("select count(outcome) from due", 2).await;
    let outcomes = sqlx::query_scalar::<_, String>("select outcome from due order by id").fetch_all(world.pool()).await;
    assert_eq!(outcomes.unwrap(), ["refused", "fired"], "Ann's key stays held");
    assert_eq!(world.count(LETTERS).await, 1);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_lost_event_older_than_the_outbox_retention_is_redone() {
    let (bed, running) = Bed::with(wallet(), |config| config.retention.outbox_sent = Duration::from_millis(1)).await;
    let replica = bed.lagging().await;
    open(&running, "old").await;
    bed.until_settled(1).await;

    bed.fail_over(replica).await;

    assert_eq!((bed.world.count(BALANCE).await, bed.world.count(NOTICED).await), (100, 1));
    assert_eq!(bed.world.count(UNCHECKED).await, 0);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn recovery_waits_until_a_dump_is_loaded_and_has_its_keys() {
    let (bed, running) = Bed::start().await;
    let world = &bed.world;
    let folder = sagamesh_testkit::scratch::dir("dump").unwrap();
    let programs = bed.postgres.programs().to_str().unwrap();
    let dump = folder.path().join("dump");
    let dump = dump.to_str().unwrap();
    deposit(world, 100).await;
    // A dump from yesterday would lack the newest partition.
    execute(world.pool(), format!("drop table {}", last_partition(world).await)).await;
    shell(r#""$0/pg_dump" -Fc --exclude-table-data=effect -f "$1" "$2""#, &[programs, dump, &world.database_url]);
    bill(world, 1, 60).await;
    bed.until_settled(2).await;
    running.stop().await.unwrap();
    bed.postgres.execute(&format!("create database copy owner {SERVICE}")).await.unwrap();
    let url = bed.postgres.url_for(SERVICE, "copy");
    let restore =
        |section| shell(r#""$0/pg_restore" -e --section="$3" -d "$2" "$1""#, &[programs, dump, &url, section]);
    restore("pre-data");
    restore("data");
    let pool = PgPool::connect(&url).await.unwrap();
    let mut last_table = pool.copy_in_raw("copy effect (event_id, key, n) from stdin").await.unwrap();

    let running = Running::start(wallet(), config(&url, &world.nats.url())).await.unwrap();

    until_reported(world, "a table is being loaded", true).await;
    until_status(running.address(), "/readyz", 503).await;
    last_table.send(format!("{0}\t{0}\t100\n", Uuid::nil()).into_bytes()).await.unwrap();
    last_table.finish().await.unwrap();
    execute(&pool, "select setval(pg_get_serial_sequence('effect', 'position'), 9)").await;
    until_reported(world, "no primary keys yet", true).await;
    restore("post-data");
    until_reported(world, "they were redone", true).await;
    assert_eq!((count(&pool, BALANCE).await, count(&pool, LETTERS).await), (40, 0));
    assert_eq!(count(&pool, "select count(*) from pg_index where not indisvalid").await, 0);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_service_that_has_handled_events_works_on_a_new_database_only_once_that_is_accepted() {
    let world = World::start().await;
    let running = start(&world).await;
    bill(&world, 1, 0).await;
    world.until_acknowledged(1).await;
    running.stop().await.unwrap();
    let world = World::around(world.nats).await;
    execute(world.pool(), "create table due (id uuid, outcome text)").await;
    bill(&world, 2, 0).await;

    let running = world.run(wallet()).await;

    until_reported(&world, "this database knows nothing of them", true).await;
    until_status(running.address(), "/readyz", 503).await;
    assert_eq!(world.count("select count(*) from mesh.inbox").await, 0);
    execute(world.pool(), "update mesh.history set incarnation = mesh.incarnation(), lineage = mesh.lineage()").await;
    world.until_count("select count(*) from mesh.inbox", 1).await;
    until_status(running.address(), "/readyz", 200).await;
    running.stop().await.unwrap();
}

#[tokio::test]
async fn commits_lost_in_a_crash_that_the_postmaster_survives_are_redone() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync().asynchronous_commit()).await.unwrap();
    let world = World::on(&postgres).await;
    let running = start(&world).await;
    last_partition(&world).await;
    postgres.execute("checkpoint").await.unwrap();
    let superuser = PgPool::connect(&postgres.url("postgres")).await.unwrap();
    let writer = count(&superuser, "select pid::bigint from pg_stat_activity where backend_type = 'walwriter'").await;
    // Commits stay in memory from here on.
    shell("kill -STOP $0", &[&writer.to_string()]);
    assert_eq!(open(&running, "lost").await.0, 200);
    world.until_acknowledged(1).await;

    shell("kill -KILL $0", &[&writer.to_string()]);

    until_reported(&world, "they were redone", true).await;
    assert_eq!((world.count(BALANCE).await, world.count("select lost_events from mesh.history").await), (100, 1));
    running.stop().await.unwrap();
}

/// Forwards the requests of the JetStream domain `faulty` to the server. While `fails` is set, each read of a message gets the
/// error that JetStream returns when it cannot load one.
async fn forward(client: async_nats::Client, mut requests: async_nats::Subscriber, fails: Arc<AtomicBool>) {
    const NOT_FOUND: &str = r#"{"error":{"code":404,"err_code":10037,"description":"no message found"}}"#;
    while let Some(request) = requests.next().await {
        let (subject, Some(reply)) = (request.subject.replace("$JS.faulty.", "$JS."), request.reply) else { continue };
        if subject.contains("STREAM.MSG.GET") && fails.load(Ordering::SeqCst) {
            client.publish(reply, NOT_FOUND.into()).await.unwrap();
        } else {
            client.publish_with_reply(subject, reply, request.payload).await.unwrap();
        }
    }
}

#[tokio::test]
async fn an_unreadable_message_is_not_mistaken_for_the_end_of_the_stream() {
    let (bed, running) = Bed::start().await;
    let world = &bed.world;
    let replica = bed.lagging().await;
    open(&running, "lost").await;
    bed.until_settled(1).await;
    running.stop().await.unwrap();
    bed.postgres.fail_over(replica).await.unwrap();
    let client = world.nats.admin().await.unwrap();
    let fails = Arc::new(AtomicBool::new(true));
    let requests = client.subscribe("$JS.faulty.API.>").await.unwrap();
    client.flush().await.unwrap();
    tokio::spawn(forward(client, requests, Arc::clone(&fails)));

    let faulty = config(&world.database_url, &format!("{}?domain=faulty", world.nats.url()));
    let running = Running::start(wallet(), faulty).await.unwrap();

    until_reported(world, "and cannot load it", true).await;
    assert_eq!(world.count(VERIFIED).await, 0);
    fails.store(false, Ordering::SeqCst);
    world.until_count(VERIFIED, 1).await;
    assert_eq!(world.count(BALANCE).await, 100);
    running.stop().await.unwrap();
}
