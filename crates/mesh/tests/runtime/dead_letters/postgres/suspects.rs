//! A released parked delivery may be the cause of a crash, or merely be in flight when another delivery causes one.

use async_nats::jetstream::AckKind;
use async_nats::jetstream::consumer::PullConsumer;
use futures_util::StreamExt;
use sagamesh::testing::message;
use uuid::Uuid;

use crate::fixtures::fault::{Fault, effects, run_until_dead_lettered};
use crate::probe::{Act, AnswerOpened, LOCK, SERVICE, opened, service};
use crate::world::World;

/// Makes the consumer's next message a redelivery.
async fn give_back_next(world: &World) {
    let durable: PullConsumer =
        world.jetstream().await.get_consumer_from_stream(SERVICE, sagamesh::STREAM).await.unwrap();
    let next = durable.batch().max_messages(1).messages().await.unwrap().next().await.unwrap().unwrap();
    next.double_ack_with(AckKind::Nak(None)).await.unwrap();
}

/// Key 3 comes from the broker and is in its last attempt. Of the parked deliveries, key 1 was interrupted twice and is due
/// first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parked_crash_suspect_waits_for_other_suspects_and_blocks_nothing() {
    let world = World::start().await;
    run_until_dead_lettered(&world, &Fault::new().rejecting(), &[opened(1, 1), opened(2, 1)], 2)
        .await
        .stop()
        .await
        .unwrap();
    let mut holder = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();
    let id = Uuid::from_u128(3);
    let interrupted = "insert into mesh.delivery_attempt values ($1, 'answer-opened', 3)";
    sqlx::query(interrupted).bind(id).execute(world.pool()).await.unwrap();
    world.publish(&message(&opened(3, 3), id).unwrap(), "3").await;
    give_back_next(&world).await;
    let subscriber = AnswerOpened::script(|received| if received.event.n == 3 { Act::Lock } else { Act::Answer });
    let running = world.run(service().subscribe(subscriber)).await;
    world.until_count("select count(*) from mesh.delivery_attempt where attempts = 4", 1).await;

    let due = "update mesh.dead_letter
               set state = 'parked', reason = 'retrying', history = '[]', attempts = case partition_key when $1 then 2 else 0 end,
                   retry_at = now() - case partition_key when $1 then interval '1 hour' else interval '1 minute' end";
    sqlx::query(due).bind(Uuid::from_u128(1).to_string()).execute(world.pool()).await.unwrap();
    world.until_count("select count(*) from effect where key::text like '%2'", 1).await;
    assert_eq!(world.count("select count(*) from mesh.dead_letter where attempts = 2").await, 1, "it waits, uncounted");

    holder.rollback().await.unwrap();
    world.until_count("select count(*) from effect", 3).await;
    assert_eq!(effects(&world, 1).await, [1]);
    running.stop().await.unwrap();
}
