//! A subscriber without an upcast handles a dual-published event once, and keeps an event that has only the older version.

use envelope::Event;
use sagamesh::{Failure, Handled, Kv, Received, Service, Subscriber, Tx};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::{AnswerClosed, alone, answer, both_versions, effects, next};
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::probe::{SERVICE, service};
use crate::world::{World, execute};

const EFFECTS: &str = "select count(*) from effect";
const WITHOUT_UPCAST: &str = "select count(*) from mesh.dead_letter where reason = 'no_upcast'";

/// The event as a team knows it that has subscribed after major version 2 came.
#[derive(Debug, Serialize, Deserialize)]
struct ClosedInSeconds {
    id: Uuid,
    seconds: u32,
}

impl Event for ClosedInSeconds {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "closed";
    const MAJOR: u16 = 2;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

struct AnswerInSeconds;

impl Subscriber for AnswerInSeconds {
    type Event = ClosedInSeconds;
    const NAME: &'static str = AnswerClosed::NAME;

    async fn handle(&self, tx: &mut Tx, received: Received<ClosedInSeconds>) -> Result<Handled, Failure> {
        answer(tx, &received.metadata, received.event.id, received.event.seconds).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_event_without_a_readable_version_waits_for_an_upcast() {
    let world = World::start().await;
    let [older, newer] = both_versions(1, 1);
    let [early, late] = both_versions(3, 3);
    for (raw, id) in [(&older, "older"), (&newer, "newer"), (&alone(2, 2), "rolled back"), (&early, "early")] {
        world.publish(raw, id).await;
    }
    let running = world.run(service().subscribe(AnswerInSeconds)).await;
    world.until_count(WITHOUT_UPCAST, 2).await;
    world.until_count(EFFECTS, 1).await;
    let ever_parked = "select last_value from mesh.dead_letter_id_seq";
    assert_eq!(world.count(ever_parked).await, 2, "the dual-published event was never parked");

    world.publish(&late, "late").await;
    world.until_count(EFFECTS, 2).await;
    world.publish(&next(2, 4), "next").await;
    world.until_count(WITHOUT_UPCAST, 2).await;
    running.stop().await.unwrap();

    let running = world.run(service().subscribe(AnswerClosed)).await;
    let ended = Operator::of(&world).await.redrive(json!({}), 1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 2 }), "{ended}");
    assert_eq!(effects(world.pool()).await, [60, 180, 120, 240]);
    running.stop().await.unwrap();
}

/// A replica of 0.5.0 parked the older version with the reason `no_lift`, and acknowledged the newer one as a duplicate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redrive_runs_what_an_earlier_release_parked_of_a_dual_published_event() {
    let world = World::start().await;
    let [older, newer] = both_versions(1, 1);
    world.publish(&older, "older").await;
    world.publish(&alone(2, 2), "rolled back").await;
    let running = world.run(service().subscribe(AnswerInSeconds)).await;
    world.until_count(WITHOUT_UPCAST, 2).await;
    // Only a parked delivery takes over a version that arrives.
    execute(world.pool(), "update mesh.dead_letter set state = 'dead'").await;
    world.publish(&newer, "newer").await;
    world.until_acknowledged(3).await;

    execute(world.pool(), "update mesh.dead_letter set state = 'parked', reason = 'no_lift'").await;
    let ended = Operator::of(&world).await.redrive(json!({}), 1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1, "failed": 1 }), "{ended}");
    assert_eq!(effects(world.pool()).await, [60]);
    running.stop().await.unwrap();
}

/// Reports the seconds of each event that it handles.
struct Report(mpsc::UnboundedSender<u32>);

impl Subscriber<Kv> for Report {
    type Event = ClosedInSeconds;
    const NAME: &'static str = "report";

    async fn handle(&self, _: &mut Kv, received: Received<ClosedInSeconds>) -> Result<Handled, Failure> {
        self.0.send(received.event.seconds).unwrap();
        Ok(Handled::Effect)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_database_a_late_readable_version_releases_its_dead_letter() {
    let world = KvWorld::start().await;
    let (sender, mut handled) = mpsc::unbounded_channel();
    let [early, late] = both_versions(1, 1);
    world.publish_raw(&early, "early").await;
    let running = world.run(Service::without_database(SERVICE, "test").subscribe(Report(sender))).await;
    let operator = Operator::on(&world.nats).await;
    operator.until_reasons(&["no_upcast"]).await;
    world.publish_raw(&late, "late").await;
    operator.until_reasons(&[]).await;
    assert_eq!(handled.try_recv(), Ok(60));
    running.stop().await.unwrap();
}
