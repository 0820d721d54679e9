//! Promotes a lagging PostgreSQL replica, and tests that the service redoes the transactions that were lost.

mod acts;
mod external;
mod in_flight;
mod inherited;
mod joins;
mod remote;
mod restore;
mod sagas;

use std::process::Command;

use async_nats::jetstream::Message;
use async_nats::jetstream::consumer::PullConsumer;
use futures_util::TryStreamExt;
use sagamesh::Service;
use sagamesh::config::Config;
use sagamesh::testing::{Running, TestBed};
use sagamesh_testkit::{Postgres, PostgresOptions, PostgresReplica, wait};
use uuid::Uuid;

use super::until_status;
use super::wallet::{BALANCE, bill, deposit, open, start, start_with, wallet};
use crate::fixtures::ask::Ask;
use crate::fixtures::foreign::from_source;
use crate::fixtures::links::{STARTED, StartAnother};
use crate::fixtures::outage::Charge;
use crate::fixtures::schedules::AnswerLater;
use crate::probe::{AnswerOpened, Opened, SERVICE, service};
use crate::world::{PATIENCE, World, config, execute};

const VERIFIED: &str = "select count(*) from mesh.history where incarnation = mesh.incarnation()";
const NOTICED: &str = "select count(noticed_at) from mesh.history";
const LETTERS: &str = "select count(*) from mesh.dead_letter";

struct Bed {
    world: World,
    postgres: Postgres,
}

impl Bed {
    async fn start() -> (Self, Running) {
        Self::with(wallet(), |_| {}).await
    }

    async fn with(service: Service, configure: impl FnOnce(&mut Config)) -> (Self, Running) {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        let world = World::on(&postgres).await;
        let mut config = world.config();
        configure(&mut config);
        let running = start_with(&world, service, config).await;
        (Self { world, postgres }, running)
    }

    /// Starts a PostgreSQL replica that receives nothing from now on.
    async fn lagging(&self) -> PostgresReplica {
        let replica = self.postgres.replica().await.unwrap();
        self.postgres.leave_behind(&replica).await.unwrap();
        replica
    }

    /// The same, once this event is published and not yet handled.
    async fn lagging_after(&self, event: Opened) -> PostgresReplica {
        let writer = self.world.run(service()).await;
        self.world.until_count("select count(checkpoint) from mesh.history", 1).await;
        writer.publish(&[event]).await.unwrap();
        self.world.until_published().await;
        writer.stop().await.unwrap();
        self.lagging().await
    }

    /// Waits until the stream has this many messages, and all are handled.
    async fn until_settled(&self, messages: u64) {
        self.world.until_acknowledged(messages).await;
        self.world.until_published().await;
    }

    async fn fail_over(&self, replica: PostgresReplica) {
        self.postgres.fail_over(replica).await.unwrap();
        self.world.until_count(VERIFIED, 1).await;
    }

    /// The types and key versions of the service's events for a key, in stream order.
    async fn published_versions(&self, key: u128) -> Vec<(String, u64)> {
        let stored = self.world.stored().await;
        let own = stored.iter().filter(|it| it.subject.starts_with("evt.probe."));
        let own = own.filter(|it| it.header("ce-partitionkey") == Uuid::from_u128(key).to_string());
        own.map(|it| (it.header("ce-type").to_owned(), it.header("ce-sequence").parse().unwrap())).collect()
    }
}

async fn consumer(world: &World) -> PullConsumer {
    world.jetstream().await.get_consumer_from_stream(SERVICE, sagamesh::STREAM).await.unwrap()
}

/// Takes the next messages from the service's consumer, and leaves them unacknowledged.
async fn pull(world: &World, count: usize) -> Vec<Message> {
    let batch = consumer(world).await.batch().max_messages(count).expires(PATIENCE).messages().await.unwrap();
    batch.try_collect().await.unwrap()
}

fn paid(version: u64) -> (String, u64) {
    ("probe.answered.v1".to_owned(), version)
}

#[tokio::test]
async fn a_lost_call_reuses_its_key_and_a_scheduled_event_is_not_republished() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let bed = Bed { world: World::on(&postgres).await, postgres };
    let ask = Ask::new();
    let replica = bed.lagging_after(Opened { id: Uuid::from_u128(1), n: 3_600_000 }).await;
    let running =
        bed.world.run(service().subscribe(AnswerLater).subscribe(StartAnother).subscribe_call(ask.clone())).await;
    bed.until_settled(3).await;
    execute(bed.world.pool(), "update mesh.scheduled set due_at = now()").await;
    bed.until_settled(4).await;

    bed.fail_over(replica).await;
    assert_eq!((bed.world.count(NOTICED).await, bed.world.count(LETTERS).await), (1, 0));
    assert_eq!(bed.world.count("select count(*) from mesh.scheduled").await, 0);
    assert_eq!(bed.published_versions(1).await[1..], [paid(2), paid(3)]);
    assert_eq!(bed.published_versions(STARTED.as_u128()).await, [paid(1)], "the started flow begins once");
    assert_eq!(bed.world.count("select count(*) from mesh.inbox where subscriber = 'played'").await, 1);
    let key = ask.calls()[0].0;
    assert_eq!(ask.calls(), [(key, 1), (key, 2)], "the repeated call is not numbered as a first attempt");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_lost_decision_to_give_up_is_repeated_without_a_call() {
    let charge = Charge::default();
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let bed = Bed { world: World::on(&postgres).await, postgres };
    let replica = bed.lagging_after(Opened { id: Uuid::from_u128(1), n: 0 }).await;
    let running = bed.world.run(service().subscribe_call(charge.clone())).await;
    bed.until_settled(2).await;
    charge.assert_ran(2, 1);

    bed.fail_over(replica).await;
    assert_eq!((bed.world.count(NOTICED).await, bed.world.count(LETTERS).await), (1, 0));
    assert_eq!(bed.published_versions(1).await[1..], [paid(2)]);
    charge.assert_ran(2, 2);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn lost_requests_and_deliveries_are_redone_in_order_without_republishing() {
    let (bed, running) = Bed::start().await;
    let replica = bed.lagging().await;
    // The order matters: a bill is declined before the request, and paid after it.
    bill(&bed.world, 1, 60).await;
    bed.until_settled(2).await;
    let first = open(&running, "k").await;
    bed.until_settled(3).await;
    bill(&bed.world, 2, 60).await;
    bed.until_settled(5).await;

    bed.fail_over(replica).await;

    assert_eq!(bed.world.count(BALANCE).await, 40);
    assert_eq!(bed.world.count("select lost_events from mesh.history").await, 3);
    until_status(running.address(), "/readyz", 200).await;
    assert_eq!((first.0, open(&running, "k").await), (200, first));
    bill(&bed.world, 2, 10).await;
    bed.until_settled(7).await;
    assert_eq!(bed.published_versions(2).await, [paid(1), paid(2)]);
    assert_eq!((bed.world.count(BALANCE).await, bed.world.count(LETTERS).await), (30, 0));
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_service_that_published_nothing_detects_the_loss_by_its_consumer() {
    let (bed, running) = Bed::start().await;
    let replica = bed.lagging().await;
    for key in 1..=3 {
        bill(&bed.world, key, 0).await;
    }
    bed.until_settled(3).await;
    running.stop().await.unwrap();
    bed.postgres.fail_over(replica).await.unwrap();
    assert_eq!(bed.world.count("select count(*) from effect").await, 0);

    let running = start(&bed.world).await;

    bed.world.until_count(VERIFIED, 1).await;
    assert_eq!(bed.world.count("select count(*) from effect").await, 3);
    assert_eq!(bed.world.count("select lost_deliveries from mesh.history").await, 3);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_diverging_delivery_holds_its_key_until_it_is_redriven() {
    let (bed, running) = Bed::start().await;
    let world = &bed.world;
    deposit(world, 10).await;
    let replica = bed.lagging().await;
    deposit(world, 50).await;
    bill(world, 1, 50).await;
    bill(world, 2, 5).await;
    bed.until_settled(4).await;

    bed.fail_over(replica).await;

    let detail = sqlx::query_scalar("select detail from mesh.dead_letter where reason = 'diverged'");
    let detail: String = detail.fetch_one(world.pool()).await.unwrap();
    assert!(detail.starts_with("the stream holds probe.answered.v1"), "{detail}");
    assert!(detail.ends_with("now it publishes probe.declined.v1"), "{detail}");
    assert_eq!(world.count(BALANCE).await, 5);
    execute(world.pool(), format!("insert into due values ('{}')", Uuid::from_u128(1))).await;
    world.until_count("select count(*) from due where outcome = 'refused'", 1).await;
    bill(world, 2, 1).await;
    bed.until_settled(6).await;
    assert_eq!(bed.published_versions(2).await, [paid(1), paid(2)]);

    // A delivery that is parked for a retry takes the same path as a redrive.
    let redrive = "update mesh.dead_letter set state = 'parked', reason = 'retrying'";
    execute(world.pool(), redrive).await;
    world.until_count("select count(*) from mesh.dead_letter where reason = 'diverged'", 1).await;
    deposit(world, 50).await;
    execute(world.pool(), redrive).await;
    world.until_count(LETTERS, 0).await;
    assert_eq!(world.count(BALANCE).await, 4);
    bill(world, 1, 4).await;
    bed.until_settled(8).await;
    assert_eq!(bed.published_versions(1).await, [paid(1), paid(2)]);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn work_that_cannot_be_redone_is_dead_lettered_and_holds_its_key() {
    let (bed, running) = Bed::start().await;
    let replica = bed.lagging().await;
    running.publish(&[Opened { id: Uuid::from_u128(1), n: 0 }]).await.unwrap();
    bed.until_settled(1).await;

    bed.fail_over(replica).await;
    bill(&bed.world, 1, 0).await;
    bill(&bed.world, 2, 0).await;

    bed.until_settled(3).await;
    let listed = sqlx::query_scalar("select subscriber from mesh.dead_letter where reason = 'diverged' order by id");
    let listed: Vec<String> = listed.fetch_all(bed.world.pool()).await.unwrap();
    assert_eq!(listed, ["test", "pay"]);
    assert_eq!(bed.world.count("select count(*) from effect").await, 1);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_restart_lossless_failover_or_dump_is_not_reported_as_a_rollback() {
    let (bed, running) = Bed::start().await;
    deposit(&bed.world, 100).await;
    bill(&bed.world, 1, 1).await;
    bed.until_settled(2).await;
    bed.postgres.restart().await.unwrap();
    bill(&bed.world, 1, 1).await;
    bed.until_settled(4).await;
    bed.fail_over(bed.lagging().await).await;
    bill(&bed.world, 1, 1).await;
    bed.until_settled(6).await;
    running.stop().await.unwrap();

    let other = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    other.create_role_database(SERVICE, SERVICE).await.unwrap();
    let url = other.url_for(SERVICE, SERVICE);
    let copy = r#"set -o pipefail; "$0/pg_dump" "$1" | "$0/psql" -Xq -v ON_ERROR_STOP=1 "$2""#;
    let copied =
        Command::new("bash").args(["-c", copy]).arg(other.programs()).args([&bed.world.database_url, &url]).output();
    assert!(copied.as_ref().unwrap().status.success(), "{copied:?}");
    let running = Running::start(wallet(), config(&url, &bed.world.nats.url())).await.unwrap();
    bill(&bed.world, 1, 1).await;

    bed.world.until_acknowledged(8).await;
    assert_eq!(crate::world::count(running.mesh().pool(), NOTICED).await, 0);
    assert_eq!(bed.published_versions(1).await, [1, 2, 3, 4].map(paid));
    running.stop().await.unwrap();
}

#[tokio::test]
async fn without_nats_requests_resume_after_a_restart_but_not_a_failover() {
    let (bed, running) = Bed::start().await;
    let until_done = async |key| {
        let done = || async {
            Some(open(&running, key).await).filter(|(status, _)| *status != 200).map_or(Ok(()), |it| Err(it.1))
        };
        wait::until(key, PATIENCE, done).await.unwrap();
    };
    bed.world.nats.kill9().await;
    bed.postgres.restart().await.unwrap();
    until_done("after-the-restart").await;

    bed.postgres.fail_over(bed.lagging().await).await.unwrap();
    assert_eq!(open(&running, "too-early").await.0, 503);
    assert_eq!(bed.world.count(BALANCE).await, 100);

    bed.world.nats.restart().await.unwrap();
    until_done("too-early").await;
    assert_eq!(bed.world.count(BALANCE).await, 200);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_lost_delivery_with_an_unscoped_id_is_redone_under_that_id() {
    let answering = || service().subscribe(AnswerOpened::always());
    let (bed, running) = Bed::with(answering(), |_| {}).await;
    let replica = bed.lagging().await;
    let event = from_source("/eu", 1, 1);
    TestBed::new(answering(), bed.world.pool().clone()).deliver_message(event.clone().unscoped(), false).await;
    bed.world.publish(&event, "1").await;
    bed.until_settled(2).await;

    bed.fail_over(replica).await;
    assert_eq!((bed.world.count(NOTICED).await, bed.world.count(LETTERS).await), (1, 0));
    assert_eq!(
        (bed.world.count("select count(*) from effect").await, bed.published_versions(1).await),
        (1, vec![paid(1)])
    );
    running.stop().await.unwrap();
}
