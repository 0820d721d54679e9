//! Several replicas publish each scheduled event once, and not before its time.

use crate::fixtures::order::{assert_ordered, ids_once};
use crate::fixtures::schedules::{HOUR, SENT, WAITING, answered, schedule, start};
use crate::probe::Answered;
use crate::world::{World, execute};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_publish_each_event_once_in_order_and_never_early() {
    let world = World::start().await;
    let replicas = [start(&world).await, start(&world).await, start(&world).await];
    world.until_count("select count(distinct owner) from mesh.outbox_lease", 3).await;
    schedule(&world, &replicas[0], (0..100).map(|n| answered(u128::from(n % 10) + 1, HOUR + n * 10))).await;
    // Set the due times only now, so that all of them are still ahead.
    let soon = "create table due (event_id uuid, due_at timestamptz);
                with moved as (
                    update mesh.scheduled
                    set due_at = due_at + (now() + interval '1 second' - (select min(due_at) from mesh.scheduled))
                    returning event_ids[1], due_at
                )
                insert into due select * from moved";
    execute(world.pool(), soon).await;
    world.until_count(WAITING, 0).await;
    world.until_published().await;
    let not_early = "select count(*) from mesh.outbox_sent join due using (event_id) where occurred_at >= due_at";
    assert_eq!(world.count(not_early).await, 100);

    // Count in the outbox, because the broker would deduplicate a second copy.
    assert_eq!(world.count(SENT).await, 100);
    let stored = world.stored().await;
    assert_ordered(&stored);
    for key in 1..=10 {
        let events = stored.iter().map(|message| serde_json::from_slice::<Answered>(&message.body).unwrap());
        assert!(events.filter(|event| event.id.as_u128() == key).map(|event| event.n).is_sorted());
    }
    assert_eq!(ids_once(&stored).len(), 100);
}
