//! A provider's outages, and its webhooks that publish nothing, replay as they happened, and differ with their fixes.

use std::time::Duration;

use ::capture::Flow;
use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use serde_json::json;
use uuid::Uuid;

use crate::capture::{capture, replay_on};
use crate::fixtures::operator::Operator;
use crate::fixtures::outage::Charge;
use crate::probe::{Answered, Opened, opened, service};
use crate::world::World;

/// Fails as many calls as the event's `n` says. It has three attempts, and [`Charge`] is its fix.
struct Flaky {
    backoff: Duration,
}

const QUICK: Flaky = Flaky { backoff: Duration::from_millis(1) };
const SLOW: Flaky = Flaky { backoff: Duration::from_hours(1) };

impl CallSubscriber for Flaky {
    type Event = Opened;
    type Output = ();
    const NAME: &'static str = Charge::NAME;

    fn policy(&self) -> Policy {
        Policy { attempts_max: 3, backoff: Backoff { first: self.backoff, longest: self.backoff }, ..Policy::DEFAULT }
    }

    async fn call(&self, call: Call, received: &Received<Opened>) -> Result<(), Failure> {
        if call.attempt > received.event.n { Ok(()) } else { Err(anyhow::anyhow!("the bank is down").into()) }
    }

    async fn record(&self, tx: &mut Tx, received: Received<Opened>, (): ()) -> Result<Handled, Failure> {
        tx.publish(&Answered { id: received.event.id, n: 1 })?;
        Ok(Handled::Effect)
    }
}

/// The report if the flow differs.
async fn replay(service: Service, flow: &Flow) -> Result<(), String> {
    let (_database, bed) = TestBed::start(service).await.unwrap();
    replay_on(&bed, flow).await.map_err(|report| report.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_calls_replay_until_their_result_their_redrive_or_their_dead_letter() {
    let world = World::start().await;
    let running = world.run(service().subscribe_call(QUICK)).await;
    for event in [opened(1, 2), opened(2, 3), opened(3, 3)] {
        running.publish(&[event]).await.unwrap();
    }
    world.until_count("select count(*) from mesh.dead_letter where state = 'dead'", 2).await;
    Operator::of(&world).await.redrive(json!({ "key": Uuid::from_u128(2) }), 1).await;
    world.until_count("select count(*) from mesh.outbox_sent", 5).await;
    for (key, difference) in [(1, "replayed: 0"), (2, "replayed: 0"), (3, "replayed: handled")] {
        let flow = capture(&world, Uuid::from_u128(key), 0).await;
        replay(service().subscribe_call(QUICK), &flow).await.unwrap();
        let report = replay(service().subscribe_call(Charge::default()), &flow).await.unwrap_err();
        assert!(report.contains("differs in") && report.contains(difference), "{report}");
    }

    let mut lacking = capture(&world, Uuid::from_u128(3), 0).await;
    lacking.states.clear();
    let report = replay(service().subscribe_call(QUICK), &lacking).await.unwrap_err();
    assert!(report.contains("cannot tell") && report.contains("lacks how the call of probe/charge ended"), "{report}");
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_is_still_retried_holds_back_its_key_in_the_replay() {
    let world = World::start().await;
    let running = world.run(service().subscribe_call(SLOW)).await;
    running.publish(&[opened(1, 1), opened(1, 0)]).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter", 2).await;
    replay(service().subscribe_call(SLOW), &capture(&world, Uuid::from_u128(1), 0).await).await.unwrap();
    running.stop().await.unwrap();
}

/// The ways in which a webhook treats a notice that it does not expect.
enum Webhook {
    Ignores,
    Publishes,
    Refuses,
}

impl Operation for Webhook {
    const NAME: &'static str = "webhook";
    type Path = ();
    type Body = Opened;

    async fn execute(&self, tx: &mut Tx, (): (), Opened { id, .. }: Opened) -> Result<Reply, Problem> {
        tx.continue_flow_of(&id.to_string())?;
        match self {
            Self::Ignores => {}
            Self::Publishes => drop(tx.publish(&Answered { id, n: 0 })?),
            Self::Refuses => return Err(Problem::not_found("no such order")),
        }
        Ok(Reply::ok(&id))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_that_published_nothing_runs_again() {
    let world = World::start().await;
    let id = Uuid::from_u128(1);
    let with = |webhook: Webhook| service().post("/paid", webhook);
    let running = world.run(with(Webhook::Ignores)).await;
    let notice = reqwest::Client::new().post(format!("http://{}/paid", running.address())).json(&opened(1, 0));
    notice.send().await.unwrap().error_for_status().unwrap();
    running.publish(&[opened(1, 0)]).await.unwrap();
    world.until_count("select count(*) from mesh.outbox_sent", 1).await;
    let flow = capture(&world, id, 0).await;
    running.stop().await.unwrap();

    replay(with(Webhook::Ignores), &flow).await.unwrap();
    for (fix, difference) in
        [(Webhook::Publishes, "replayed: probe.answered"), (Webhook::Refuses, "captured: accepted")]
    {
        let report = replay(with(fix), &flow).await.unwrap_err();
        assert!(report.contains("subscriber webhook") && report.contains(difference), "{report}");
    }
}
