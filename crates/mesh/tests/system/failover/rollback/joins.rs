//! A join comes back after a failover as it was, in whichever order its answers had been counted.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use sagamesh::prelude::*;
use sagamesh::testing::Running;
use sagamesh_testkit::{Postgres, PostgresOptions};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Bed, LETTERS, NOTICED};
use crate::failover::wallet::start_with;
use crate::fixtures::sagas::fresh;
use crate::probe::{SERVICE, service};
use crate::world::{World, execute};

macro_rules! events {
    ($domain:literal, $key:ident: $($name:ident),*) => { $(
        #[derive(Debug, Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
        #[event(domain = $domain, key = $key)]
        struct $name { order_id: Uuid, seller: String }
    )* };
}
events!("partner", order_id: Placed);
events!("partner", seller: Paid, Declined);
// These have the order's key, so only their bodies show which answers had been counted.
events!("probe", order_id: Completed, Aborted, Reversed);

/// The orders whose step for Ada's payout asks to be retried in an hour.
static FAILING: Mutex<BTreeSet<Uuid>> = Mutex::new(BTreeSet::new());

#[derive(Default, Serialize, Deserialize)]
struct Order {
    payouts: Join,
}

#[saga("order", key = order_id, ends_when = self.payouts.has_completed())]
impl Order {
    #[step(Placed => self.payouts.start(["ada", "bob", "cy"])?, publishes![Completed, Aborted, Reversed])]
    #[step(Paid { order_id, seller } => self.count(*order_id, seller)?, publishes![Completed, Aborted, Reversed])]
    #[step(Declined { seller, .. } => self.payouts.refused(seller), publishes![Completed, Aborted, Reversed])]
    fn decided(&mut self, effects: &mut Effects, order_id: Uuid, decision: Decision) {
        effects.publish_if(decision.completed, Completed { order_id, seller: String::new() });
        effects.publish_if(decision.failed, Aborted { order_id, seller: String::new() });
        effects.publish_all(decision.undo.into_iter().map(|seller| Reversed { order_id, seller }));
    }
}

impl Order {
    fn count(&mut self, order_id: Uuid, seller: &str) -> Result<Decision, Failure> {
        if seller == "ada" && FAILING.lock().unwrap().contains(&order_id) {
            return Err(Failure::retry_after(Duration::from_secs(3_600), "a passing fault"));
        }
        Ok(self.payouts.done(seller))
    }
}

/// An order, in a service that keeps each key's order across its subscribers.
struct Market {
    bed: Bed,
    running: Running,
    order_id: Uuid,
}

impl Market {
    /// Starts the service with these further entries in its consumer's metadata.
    async fn start(order: u128, metadata: &[(&str, &str)]) -> Self {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        let world = World::on(&postgres).await;
        let stream = world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
        let mut config = stream.consumer_info(SERVICE).await.unwrap().config;
        let entries = [("mesh.key_order", "across_subscribers")].into_iter().chain(metadata.iter().copied());
        config.metadata.extend(entries.map(|(key, value)| (key.to_owned(), value.to_owned())));
        stream.update_consumer(config).await.unwrap();
        let running = start_with(&world, service().saga::<Order>(), world.config()).await;
        Self { bed: Bed { world, postgres }, running, order_id: Uuid::from_u128(order) }
    }

    /// Publishes an event, and waits until the stream has this many messages and all are acknowledged.
    async fn send(&self, event: &impl envelope::Event, messages: u64) {
        self.bed.world.publish(&fresh(event), &messages.to_string()).await;
        self.bed.until_settled(messages).await;
    }

    /// Places the order, and pays Ada. Her step fails once, and is parked for its retry.
    async fn place_and_fail(&self) {
        self.send(&Placed { order_id: self.order_id, seller: String::new() }, 1).await;
        FAILING.lock().unwrap().insert(self.order_id);
        self.pay("ada", 2).await;
        FAILING.lock().unwrap().remove(&self.order_id);
    }

    async fn pay(&self, seller: &str, messages: u64) {
        self.send(&Paid { order_id: self.order_id, seller: seller.to_owned() }, messages).await;
    }

    async fn retry_now(&self) {
        execute(self.bed.world.pool(), "update mesh.dead_letter set retry_at = now()").await;
        self.bed.world.until_count("select count(*) from mesh.dead_letter where subscriber <> 'audit'", 0).await;
    }

    async fn rows(&self, select: &'static str) -> Vec<String> {
        sqlx::query_scalar(select).fetch_all(self.bed.world.pool()).await.unwrap()
    }

    /// The type and the seller of the service's events, in stream order.
    async fn published(&self) -> Vec<String> {
        self.rows(
            "select rtrim(split_part(event_type, '.', 2) || ' ' || (convert_from(payload, 'UTF8')::json ->> 'seller'))
             from mesh.outbox_sent order by stream_sequence",
        )
        .await
    }
}

const STATE: &str = "select state::text from mesh.saga_state where quiet_from is not null";
const COMPLETED: &str = r#"{"payouts":{"status":"completed","waiting":[],"done":["ada","bob","cy"],"refused":[]}}"#;

#[tokio::test]
async fn an_answer_that_had_not_been_counted_when_its_join_failed_is_a_late_one() {
    let market = Market::start(1, &[]).await;
    let world = &market.bed.world;
    let replica = market.bed.lagging().await;
    market.place_and_fail().await;
    market.pay("bob", 3).await;
    market.send(&Declined { order_id: market.order_id, seller: "cy".to_owned() }, 6).await;

    market.bed.fail_over(replica).await;

    assert_eq!((world.count(NOTICED).await, world.count(LETTERS).await), (1, 0));
    market.bed.until_settled(7).await;
    assert_eq!(market.published().await, ["aborted", "reversed bob", "reversed ada"]);
    market.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_join_that_an_earlier_answer_had_completed_is_completed_by_it_again() {
    let market = Market::start(2, &[]).await;
    let world = &market.bed.world;
    let replica = market.bed.lagging().await;
    market.place_and_fail().await;
    market.pay("bob", 3).await;
    market.pay("cy", 4).await;
    market.retry_now().await;
    market.bed.until_settled(5).await;

    market.bed.fail_over(replica).await;

    assert_eq!((world.count(NOTICED).await, world.count(LETTERS).await), (1, 0));
    assert_eq!(market.rows(STATE).await, [COMPLETED]);
    assert_eq!(market.published().await, ["completed"]);
    market.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_parked_answer_that_had_been_counted_is_redone_and_an_absent_subscriber_is_parked_again() {
    let audit = ("mesh.subscriber.audit", r#"{"event":"partner.paid","majors":[1],"since":1}"#);
    let market = Market::start(3, &[audit]).await;
    market.place_and_fail().await;
    let world = &market.bed.world;
    let replica = market.bed.lagging().await;
    market.retry_now().await;
    market.pay("bob", 3).await;
    market.pay("cy", 5).await;

    market.bed.fail_over(replica).await;

    assert_eq!(world.count(NOTICED).await, 1);
    assert_eq!(market.rows(STATE).await, [COMPLETED]);
    let letters = "select concat_ws(' ', subscriber, partition_key, state, attempts) from mesh.dead_letter order by 1";
    assert_eq!(market.rows(letters).await, ["audit ada parked 0", "audit bob parked 0", "audit cy parked 0"]);
    market.running.stop().await.unwrap();
}
