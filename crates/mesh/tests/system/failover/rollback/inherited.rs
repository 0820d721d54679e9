//! A redo has the context of the lost transaction, and lost cron runs and renewals are not published again.

use std::time::Duration;

use super::{Bed, LETTERS, NOTICED};
use crate::failover::wallet::BALANCE;
use crate::fixtures::schedules::{FIRST, Renew, striking};
use crate::fixtures::tenant::{noting, open};
use crate::probe::service;
use crate::world::execute;

#[tokio::test]
async fn a_lost_request_and_its_delivery_are_redone_with_their_context() {
    let (bed, running) = Bed::with(noting(), |_| {}).await;
    let replica = bed.lagging().await;
    assert_eq!(open(&running, 7, 1).await, 204);
    bed.until_settled(2).await;

    bed.fail_over(replica).await;
    assert_eq!(
        [bed.world.count(NOTICED).await, bed.world.count(LETTERS).await, bed.world.count(BALANCE).await],
        [1, 0, 7]
    );
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_cron_run_that_the_database_lost_is_not_published_again() {
    let (bed, running) = Bed::with(service(), |_| {}).await;
    running.stop().await.unwrap();
    let two_missed =
        "insert into mesh.cron values ('strike', date_trunc('second', now()) - interval '2 years', '2019-01-01')";
    execute(bed.world.pool(), two_missed).await;
    let replica = bed.lagging().await;
    let running = bed.world.run(striking("@yearly")).await;
    bed.world.until_count("select count(*) from mesh.outbox_sent", 2).await;

    bed.fail_over(replica).await;
    bed.world.until_count("select count(*) from mesh.cron where next_at > now()", 1).await;
    // The key's version counts every publish, also one that the broker would deduplicate.
    let published = bed.world.count("select sum(version)::bigint from mesh.key_version").await;
    assert_eq!([bed.world.count(NOTICED).await, bed.world.count(LETTERS).await, published], [1, 0, 2]);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn after_lost_renewals_only_the_next_one_is_scheduled() {
    let (bed, running) = Bed::with(service(), |_| {}).await;
    running.publish(&[FIRST]).await.unwrap();
    bed.world.until_published().await;
    running.stop().await.unwrap();
    let replica = bed.lagging().await;
    let due = |n| Some(Duration::from_millis(if n < 4 { 1 } else { 3_600_000 }).into());
    let running = bed.world.run(service().subscribe(Renew { last: 4, due })).await;
    bed.until_settled(4).await;

    bed.fail_over(replica).await;
    bed.world.until_count("select count(*) from mesh.scheduled where due_at > now() + interval '1 minute'", 1).await;
    let events = "select (select count(*) from mesh.scheduled) + sum(version)::bigint from mesh.key_version";
    assert_eq!(
        [bed.world.count(NOTICED).await, bed.world.count(LETTERS).await, bed.world.count(events).await],
        [1, 0, 5]
    );
    running.stop().await.unwrap();
}
