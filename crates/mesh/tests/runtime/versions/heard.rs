//! A dual-published event has one effect and causes the same events, whichever version reaches whichever build first.

use envelope::ids;
use sagamesh::testing::TestBed;
use sagamesh::{Retry, RetryCause, Verdict};
use uuid::Uuid;

use super::{AnswerClosed, CloseOpened, alone, before, both_versions, deliver_one, effects, occurrence, today};
use crate::probe::{Answered, Opened, service};
use crate::world::{World, count, database};

/// The ids of the published answers.
async fn answers(bed: &TestBed) -> Vec<Uuid> {
    bed.published::<Answered>().await.unwrap().into_iter().map(|(metadata, _)| metadata.id).collect()
}

fn answer(key: u128) -> Uuid {
    ids::derive(occurrence(key), "probe/answer-closed", 0)
}

#[tokio::test]
async fn dual_published_versions_are_handled_once_in_either_order() {
    for [first, second] in [[0, 1], [1, 0]] {
        let database = database().await;
        let bed = today(&database);
        let both_versions = both_versions(1, 2);
        assert_eq!(deliver_one(&bed, &both_versions[first]).await, Verdict::Handled);
        for repeat in [&both_versions[second], &both_versions[first]] {
            assert_eq!(deliver_one(&bed, repeat).await, Verdict::Duplicate, "first {first}");
        }
        assert_eq!(effects(database.pool()).await, [120], "the older version is upcast");
        assert_eq!(answers(&bed).await, [answer(1)]);
        // The answer's causation id is that of the message that was handled.
        let cause = envelope::peek(&both_versions[first]).unwrap().id;
        assert_eq!(bed.published::<Answered>().await.unwrap()[0].0.causation_id, Some(cause));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_replicas_that_receive_one_version_each_handle_the_event_once() {
    let database = database().await;
    let [older, newer] = both_versions(1, 2);
    let beds = [today(&database), today(&database)];
    let verdicts = tokio::join!(deliver_one(&beds[0], &older), deliver_one(&beds[1], &newer));
    let mut verdicts = [verdicts.0, verdicts.1];
    verdicts.sort_by_key(Verdict::label);
    assert_eq!(verdicts, [Verdict::Duplicate, Verdict::Handled]);
    assert_eq!(effects(database.pool()).await, [120]);
}

#[tokio::test]
async fn a_message_from_a_single_version_build_is_upcast() {
    let database = database().await;
    let bed = today(&database);
    assert_eq!(deliver_one(&bed, &alone(1, 2)).await, Verdict::Handled);
    assert_eq!((effects(database.pool()).await, answers(&bed).await), (vec![120], vec![answer(1)]));
}

/// Replicas of two builds share the consumer during a rolling deployment.
#[tokio::test]
async fn an_event_handled_by_one_build_is_a_duplicate_for_the_other() {
    let [older, newer] = both_versions(1, 2);
    for was_marked in [true, false] {
        let database = database().await;
        let first = if was_marked { &older } else { &alone(1, 2) };
        assert_eq!(deliver_one(&before(&database), first).await, Verdict::Handled);
        assert_eq!(deliver_one(&today(&database), &newer).await, Verdict::Duplicate);
        assert_eq!((effects(database.pool()).await, answers(&today(&database)).await), (vec![120], vec![answer(1)]));
    }
    let database = database().await;
    let untouched = deliver_one(&before(&database), &newer).await;
    assert!(matches!(untouched, Verdict::Retry(Retry { cause: RetryCause::NewerVersion, .. })), "{untouched:?}");
    assert_eq!(deliver_one(&today(&database), &newer).await, Verdict::Handled);
    assert_eq!(deliver_one(&before(&database), &older).await, Verdict::Duplicate);
    assert_eq!((effects(database.pool()).await, answers(&today(&database)).await), (vec![120], vec![answer(1)]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn from_a_real_stream_every_occurrence_has_its_effect_once() {
    let world = World::start().await;
    // One event from a single-version build, and dual-published ones in both orders, the last with a long gap.
    world.publish(&alone(1, 1), "1").await;
    let [older, newer] = both_versions(2, 2);
    let [late, early] = both_versions(3, 3);
    for (raw, id) in [(&older, "2.1"), (&newer, "2.2"), (&early, "3.2")] {
        world.publish(raw, id).await;
    }
    let running = world.run(service().subscribe(AnswerClosed).subscribe(CloseOpened)).await;
    world.until_count("select count(*) from effect", 3).await;
    world.publish(&late, "3.1").await;
    // Also consume dual-published events from the service itself.
    running.publish(&[Opened { id: Uuid::from_u128(4), n: 1 }]).await.unwrap();
    world.until_count("select count(*) from effect", 5).await;
    world.until_published().await;
    // Five test messages, one `Opened`, its reaction of four `Closed` versions and one answer, and one answer per effect.
    world.until_acknowledged(5 + 1 + 5 + 5).await;
    let mut numbers = effects(world.pool()).await;
    numbers.sort_unstable();
    assert_eq!(numbers, [60, 120, 120, 180, 180]);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn the_inbox_has_one_row_per_occurrence() {
    let database = database().await;
    for raw in both_versions(1, 2) {
        deliver_one(&today(&database), &raw).await;
    }
    assert_eq!(count(database.pool(), "select count(*) from mesh.inbox").await, 1);
    let remembered: Vec<Uuid> =
        sqlx::query_scalar("select event_id from mesh.inbox").fetch_all(database.pool()).await.unwrap();
    assert_eq!(remembered, [occurrence(1)]);
}
