//! Tests a service embedded in an application, which publishes in its own transactions.

use sagamesh::testing::TestBed;
use sagamesh::{OutboxError, Publishes, publishes};
use uuid::Uuid;

use crate::fixtures::log::Log;
use crate::fixtures::order::numbers;
use crate::probe::{AnswerOpened, Opened, SERVICE, opened, service};
use crate::world::{World, database, execute};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_events_of_a_key_are_in_the_order_of_their_commits() {
    let world = World::start().await;
    let mesh = service().start(world.config(), world.pool()).await.unwrap();
    let writers = (0..6_u32).map(async |writer| {
        let events = mesh.publisher("api");
        for n in writer * 20..(writer + 1) * 20 {
            let mut tx = world.pool().begin().await.unwrap();
            events.publish(&mut tx, &opened(1, n)).await.unwrap();
            // This insert runs under the key's lock, so its position reflects the commit order.
            let effect = sqlx::query("insert into effect (event_id, key, n) values ($1, $1, $2)");
            effect.bind(Uuid::nil()).bind(i64::from(n)).execute(&mut *tx).await.unwrap();
            tx.commit().await.unwrap();
            events.wake_relay();
        }
    });
    futures_util::future::join_all(writers).await;
    world.until_published().await;
    let committed: Vec<i64> =
        sqlx::query_scalar("select n from effect order by position").fetch_all(world.pool()).await.unwrap();
    assert_eq!(numbers(&world).await.into_iter().map(i64::from).collect::<Vec<_>>(), committed);
    mesh.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribers_run_until_the_shutdown_which_leaves_the_pool_open() {
    let world = World::start().await;
    let service = service().subscribe(AnswerOpened::always());
    service.apply_migrations(world.pool()).await.unwrap();
    let mesh = service.start(world.config(), world.pool()).await.unwrap();
    let events = mesh.publisher("api");
    let stopping = mesh.stopping();
    // The runtime's routes can be merged into a router that has its own fallback.
    let _router = axum::Router::new().fallback(async || "mine").merge(mesh.routes());
    // Another framework sends the same answers.
    assert_eq!(mesh.probe("/livez").await.body, r#"{"live":true}"#);
    assert_eq!(mesh.probe("/other").await.status, 404);
    let publish = async |n| {
        let mut tx = world.pool().begin().await.unwrap();
        events.publish(&mut tx, &opened(1, n)).await.unwrap();
        tx.commit().await.unwrap();
    };
    publish(1).await;
    world.until_count("select count(*) from mesh.outbox_sent", 2).await;
    mesh.shutdown().await.unwrap();
    stopping.await;
    publish(2).await;
    assert_eq!(world.count("select count(*) from mesh.outbox_relay").await, 0, "its relay has resigned");
    assert_eq!(world.count("select count(*) from mesh.outbox").await, 1, "it waits for the next start");
}

#[tokio::test]
async fn a_pool_that_leads_to_another_database_is_refused() {
    let world = World::start().await;
    let other = database().await;
    // Both are copies of one template.
    sqlx::query("update mesh.service set database_id = gen_random_uuid()").execute(other.pool()).await.unwrap();
    let error = service().start(world.config(), other.pool()).await.unwrap_err();
    assert!(error.to_string().contains("leads to another database"), "{error}");
}

#[tokio::test]
async fn a_runtime_that_ends_without_a_shutdown_leaves_no_connection() {
    let world = World::start().await;
    let config = world.config();
    let url = world.database_url.clone();
    let application = async move {
        let pool = sqlx::PgPool::connect(&url).await.unwrap();
        let mesh = service().subscribe(AnswerOpened::always()).start(config, &pool).await.unwrap();
        let mut tx = pool.begin().await.unwrap();
        mesh.publisher("api").publish(&mut tx, &opened(1, 1)).await.unwrap();
        tx.commit().await.unwrap();
        while crate::world::count(&pool, "select count(*) from mesh.outbox_sent").await < 2 {
            tokio::task::yield_now().await;
        }
    };
    tokio::task::spawn_blocking(|| tokio::runtime::Runtime::new().unwrap().block_on(application)).await.unwrap();
    let of_runtime =
        "select count(*) from pg_stat_activity where datname = current_database() and application_name like 'probe %'";
    world.until_count(of_runtime, 0).await;
}

#[tokio::test]
async fn mistakes_in_an_application_are_named_and_its_events_still_published() {
    #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
    #[event(domain = "probe", key = id)]
    struct Declared {
        id: Uuid,
    }

    let log = Log::capture();
    let world = World::start().await;
    let mesh = service().publisher("api", publishes![Declared]).start(world.config(), world.pool()).await.unwrap();
    let events = mesh.publisher("typo");
    let event = Declared { id: Uuid::max() };

    let by_sql =
        format!("select mesh.publish('{SERVICE}.declared.v1', '{0}', json_build_object('id', '{0}'))", event.id);
    let mut snapshots = Vec::new();
    for _ in 0..2 {
        let mut tx = world.pool().begin_with("begin isolation level repeatable read").await.unwrap();
        sqlx::query("select 1").execute(&mut *tx).await.unwrap();
        snapshots.push(tx);
    }
    execute(world.pool(), &by_sql).await;
    execute(world.pool(), &by_sql).await;
    let Err(OutboxError::Database(own)) = events.publish(&mut snapshots[0], &event).await else { panic!() };
    let of_sql = sqlx::query(sqlx::AssertSqlSafe(by_sql)).execute(&mut *snapshots[1]).await.unwrap_err();
    for error in [&own, &of_sql] {
        assert_eq!(error.as_database_error().unwrap().code().unwrap(), "40001", "applications retry by this code");
    }
    let named =
        format!("under the key '{}' at the isolation level repeatable read: run the transaction again", event.id);
    assert!(of_sql.to_string().contains(&named), "{of_sql}");
    drop(snapshots);

    let mut tx = world.pool().begin().await.unwrap();
    events.publish(&mut tx, &event).await.unwrap();
    tx.commit().await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 3).await;
    mesh.shutdown().await.unwrap();
    for (text, lines) in [("typo", 1), ("above read committed", 1)] {
        log.assert_lines(text, lines);
    }
}

#[tokio::test]
async fn a_test_bed_gives_a_route_its_publisher_and_names_a_missing_migration() {
    let database = database().await;
    let service = service().publisher("api", Publishes::UNSTATED).subscribe(AnswerOpened::always());
    let bed = TestBed::new(service, database.pool().clone());
    assert!(bed.publisher("typo").unwrap_err().to_string().contains("`typo`"));
    let mut tx = bed.pool().begin().await.unwrap();
    bed.publisher("api").unwrap().publish(&mut tx, &opened(1, 7)).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(bed.published::<Opened>().await.unwrap()[0].1.n, 7);

    execute(bed.pool(), "alter schema mesh rename to hidden").await;
    assert!(bed.deliver(&opened(1, 8)).await.unwrap_err().to_string().contains("testing::migrate"));
}
