//! Tests a service embedded in an application, which publishes in its own transactions.

use uuid::Uuid;

use crate::fixtures::order::numbers;
use crate::probe::{AnswerOpened, opened, service};
use crate::world::{World, database};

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
    let (events, stopping) = (mesh.publisher("api"), mesh.stopping());
    // The runtime's routes can be merged into a router that has its own fallback.
    let _router = axum::Router::new().fallback(async || "mine").merge(mesh.routes());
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
    let (world, other) = (World::start().await, database().await);
    // Both are copies of one template.
    sqlx::query("update mesh.service set database_id = gen_random_uuid()").execute(other.pool()).await.unwrap();
    let error = service().start(world.config(), other.pool()).await.unwrap_err();
    assert!(error.to_string().contains("leads to another database"), "{error}");
}
