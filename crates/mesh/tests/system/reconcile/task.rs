//! One replica holds the reconcile task, and runs the comparison for all.

use sagamesh_testkit::{StoreCopy, wait};

use crate::fixtures::reconcile::{compare, events, ids, until_stored};
use crate::probe::service;
use crate::world::{PATIENCE, World};

const OWNERS: &str = "select count(*) from mesh.task_lease
                      where task = 'reconcile' and owner is not null and expires_at > clock_timestamp()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lease_holder_runs_every_comparison_and_hands_over_on_shutdown() {
    let world = World::start().await;
    let first = world.run(service()).await;
    world.until_count(OWNERS, 1).await;
    let second = world.run(service()).await;
    first.publish(&events(0..20)).await.unwrap();
    world.until_published().await;
    for round in 0..4 {
        let answer = compare(&world).await;
        assert_eq!(answer["checked"], 20, "{answer}");
        // The holder's first comparison also satisfies a request that arrives just before it begins.
        assert!(answer["cause"] == "request" || (round == 0 && answer["cause"] == "start"), "{answer}");
    }
    let epochs = "select epoch from mesh.task_lease where task = 'reconcile'";
    assert_eq!(world.count(epochs).await, 1, "the task stays where it is");
    first.stop().await.unwrap();
    world.until_count(epochs, 2).await;
    assert_eq!(compare(&world).await["lost"], 0);
    second.stop().await.unwrap();
    assert_eq!(world.count(OWNERS).await, 0);
}

/// The database fails just as the comparison starts. When it recovers, the stream has grown past its old last sequence.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_comparison_that_failed_to_start_is_retried() {
    let world = World::start().await;
    let running = world.run(service()).await;
    running.publish(&events(0..20)).await.unwrap();
    world.until_published().await;
    compare(&world).await;
    let copy = StoreCopy::take(&world.nats).await.unwrap();
    running.publish(&events(20..40)).await.unwrap();
    world.until_published().await;
    let before = world.stored().await;
    let refuse = "create sequence refusals;
                  create function refuse() returns trigger language plpgsql as $$
                  begin perform nextval('refusals'); raise exception 'not now'; end $$;
                  create trigger refuse before update on mesh.reconcile_state for each row
                  when (new.started_at is distinct from old.started_at) execute function refuse()";
    sqlx::raw_sql(refuse).execute(world.pool()).await.unwrap();
    copy.put_back(&world.nats).await.unwrap();
    running.publish(&events(40..100)).await.unwrap();
    world.nats.restart().await.unwrap();
    world.until_published().await;
    const TRIES: &str = "select last_value from refusals";
    let tries = world.count(TRIES).await;
    wait::until("further tries, though the stream looks as it should", PATIENCE, || async {
        if world.count(TRIES).await > tries + 1 { Ok(()) } else { Err(tries) }
    })
    .await
    .unwrap();
    sqlx::raw_sql("drop trigger refuse on mesh.reconcile_state").execute(world.pool()).await.unwrap();
    until_stored(&world, &ids(&before)).await;
    running.stop().await.unwrap();
}
