//! A relay takes over the groups of one that has stopped or crashed.

use sagamesh::testing::Running;
use sagamesh_testkit::wait;
use uuid::Uuid;

use crate::crash::Replica;
use crate::fixtures::order::{assert_ordered, ids_once};
use crate::fixtures::relays::{events, shares, until_shares};
use crate::probe::service;
use crate::world::{PATIENCE, World, execute};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_groups_of_a_crashed_relay_are_taken_over_when_its_leases_expire() {
    const LEFT_IN_LIVE_GROUPS: &str = "select count(*) from mesh.outbox join mesh.outbox_lease using (bucket_group)
                                       where owner in (select owner from mesh.outbox_relay)";
    let world = World::start().await;
    let writer = world.writer().await;
    // With this row the first relay leaves half of the groups free, so the second need not wait for them.
    execute(
        world.pool(),
        "insert into mesh.outbox_relay values (gen_random_uuid(), 'next', now() + interval '1 hour')",
    )
    .await;
    let crashing = Replica::start_relay(service(), world.config()).await;
    until_shares(&world, &[8]).await;
    let owner = sqlx::query_scalar(
        "delete from mesh.outbox_relay where label = 'next'
                                    returning (select owner from mesh.outbox_relay where label <> 'next')",
    );
    let crashed: Uuid = owner.fetch_one(world.pool()).await.unwrap();
    let surviving = Running::start_relay(service(), world.config()).await.unwrap();
    until_shares(&world, &[8, 8]).await;
    writer.publish(&events(0..200)).await.unwrap();
    crashing.crash();
    writer.publish(&events(200..400)).await.unwrap();

    // The survivor's share is now all groups, and it takes every free one in one statement. So it has tried the other seven.
    expire_until_shares(&world, crashed, 1, &[9, 7]).await;
    world.until_count(LEFT_IN_LIVE_GROUPS, 0).await;
    assert!(world.count("select count(*) from mesh.outbox").await > 0, "the events of leased groups wait");

    expire_until_shares(&world, crashed, 16, &[16]).await;
    world.until_published().await;
    let stored = world.stored().await;
    assert_eq!(ids_once(&stored).len(), 400);
    assert_ordered(&stored);
    surviving.stop().await.unwrap();
    writer.stop().await.unwrap();
}

/// Expires a crashed relay's membership and its leases on the first `groups` groups, until the relays hold these shares. Once
/// is not enough, because its last renewal may still be running in the database.
async fn expire_until_shares(world: &World, crashed: Uuid, groups: i16, expected: &[i64]) {
    let expire = "with member as (delete from mesh.outbox_relay where owner = $1)
                  update mesh.outbox_lease set expires_at = now() where owner = $1 and bucket_group < $2";
    wait::until("the takeover", PATIENCE, || async {
        sqlx::query(expire).bind(crashed).bind(groups).execute(world.pool()).await.unwrap();
        let shares = shares(world).await;
        if shares == expected { Ok(()) } else { Err(format!("{shares:?}")) }
    })
    .await
    .unwrap();
}

/// The dead relay's rows make it look alive, and holding every lease, for another day.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_that_died_before_a_clock_step_back_blocks_nothing() {
    let world = World::start().await;
    sqlx::raw_sql(
        "insert into mesh.outbox_relay values (gen_random_uuid(), 'dead', clock_timestamp() + interval '1 day');
         update mesh.outbox_lease set owner = (select owner from mesh.outbox_relay), epoch = 1,
                                      expires_at = clock_timestamp() + interval '1 day';
         update mesh.task_lease set owner = (select owner from mesh.outbox_relay), epoch = 1,
                                    expires_at = clock_timestamp() + interval '1 day'",
    )
    .execute(world.pool())
    .await
    .unwrap();
    let running = world.run(service()).await;
    running.publish(&events(0..50)).await.unwrap();
    world.until_published().await;
    until_shares(&world, &[16]).await;
    world.until_count("select count(*) from mesh.task_lease where epoch = 2", 2).await;
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_stopping_relay_releases_its_leases_at_once() {
    let world = World::start().await;
    let running = world.run(service()).await;
    running.publish(&events(0..50)).await.unwrap();
    world.until_published().await;
    assert_eq!(world.count("select count(*) from mesh.outbox_lease where owner is not null").await, 16);
    running.stop().await.unwrap();
    assert_eq!(world.count("select count(*) from mesh.outbox_lease where owner is not null").await, 0);
    assert_eq!(world.count("select count(*) from mesh.outbox_lease where expires_at > '-infinity'").await, 0);
    assert_eq!(world.count("select count(*) from mesh.outbox_relay").await, 0);
}
