//! Tests the dead letters of a key that is held after a rollback, and the timestamps of redone deliveries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use envelope::Event;
use sagamesh::clock::{Clock, System};
use sagamesh::testing::{Running, message};
use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use sagamesh_testkit::{Postgres, PostgresOptions};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::operator::Operator;
use crate::probe::{Answered, service};
use crate::world::{World, execute};

const LETTERS: &str = "select count(*) from mesh.dead_letter";
const DIVERGED: &str = "select count(*) from mesh.dead_letter where reason = 'diverged'";

/// Values of the event's `n`, by the action that they request.
const CHARGE: u32 = 1;
const CANCEL: u32 = 2;
const NOTE: u32 = 3;
/// A charge whose answer has a different key from its cause.
const CHARGE_OTHER: u32 = 4;

const KEY: Uuid = Uuid::from_u128(1);
const OTHER: Uuid = Uuid::from_u128(2);

/// An event of another service.
#[derive(Debug, Serialize, Deserialize)]
struct Asked {
    id: Uuid,
    n: u32,
}

impl Event for Asked {
    const DOMAIN: &'static str = "billing";
    const NAME: &'static str = "asked";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// Makes its subscriber reject every event while it is set.
#[derive(Clone, Default)]
struct Fault(Arc<AtomicBool>);

impl Fault {
    fn set(&self, is_broken: bool) {
        self.0.store(is_broken, Ordering::SeqCst);
    }

    async fn record(&self, tx: &mut Tx, received: &Received<Asked>) -> Result<(), Failure> {
        if self.0.load(Ordering::SeqCst) {
            return Err(Failure::Reject(anyhow::anyhow!("a row is missing")));
        }
        let insert = sqlx::query("insert into effect (event_id, key, n) values ($1, $2, $3)");
        insert
            .bind(received.metadata.id)
            .bind(received.event.id)
            .bind(i64::from(received.event.n))
            .execute(&mut *tx)
            .await?;
        Ok(())
    }
}

/// Publishes the charge, and schedules a reminder.
struct Charge(Fault);

impl Subscriber for Charge {
    type Event = Asked;
    const NAME: &'static str = "charge";

    async fn handle(&self, tx: &mut Tx, received: Received<Asked>) -> Result<Handled, Failure> {
        let Asked { id, n } = received.event;
        if n == CANCEL {
            return Ok(Handled::NoEffect("no charge"));
        }
        self.0.record(tx, &received).await?;
        if n != NOTE {
            let answer = Answered { id: if n == CHARGE_OTHER { OTHER } else { id }, n };
            tx.publish(&answer)?;
            tx.schedule(&answer, Duration::from_secs(3_600)).await?;
        }
        Ok(Handled::Effect)
    }
}

/// Publishes nothing, so that no comparison with the stream can stop it.
struct Cancel(Fault);

impl Subscriber for Cancel {
    type Event = Asked;
    const NAME: &'static str = "cancel";

    async fn handle(&self, tx: &mut Tx, received: Received<Asked>) -> Result<Handled, Failure> {
        if received.event.n != CANCEL {
            return Ok(Handled::NoEffect("no cancellation"));
        }
        self.0.record(tx, &received).await.map(|()| Handled::Effect)
    }
}

struct Bed {
    world: World,
    running: Running,
    charge: Fault,
    cancel: Fault,
    _postgres: Postgres,
}

impl Bed {
    /// Fails over so that the database loses the delivery of `lost`. If `diverges`, its handler fails from then on.
    async fn after_losing(lost: u32, diverges: bool) -> Self {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        let world = World::on(&postgres).await;
        let charge = Fault::default();
        let cancel = Fault::default();
        let running = world.run(service().subscribe(Charge(charge.clone())).subscribe(Cancel(cancel.clone()))).await;
        world.until_count("select count(checkpoint) from mesh.history", 1).await;
        let replica = postgres.replica().await.unwrap();
        postgres.leave_behind(&replica).await.unwrap();
        send(&world, KEY, lost).await;
        world.until_acknowledged(2).await;
        world.until_published().await;
        charge.set(diverges);
        postgres.fail_over(replica).await.unwrap();
        world.until_count("select count(recovered_at) from mesh.history", 1).await;
        Self { world, running, charge, cancel, _postgres: postgres }
    }

    /// The effects, in the order of their commits.
    async fn effects(&self) -> Vec<u32> {
        let effects = sqlx::query_scalar("select n from effect order by position").fetch_all(self.world.pool());
        effects.await.unwrap().into_iter().map(|n: i64| n.try_into().unwrap()).collect()
    }

    async fn redrive(&self, filter: Value, operation: u128) {
        Operator::of(&self.world).await.redrive(filter, operation).await;
    }

    /// The reminder is due an hour after the original charge, whenever that was redone.
    async fn assert_due_as_before(&self) {
        let late = "select extract(epoch from (s.due_at - e.occurred_at - interval '1 hour') * 1000000)::bigint
                    from mesh.scheduled s, mesh.outbox_sent e";
        assert_eq!(self.world.count(late).await, 0, "microseconds");
    }
}

async fn send(world: &World, id: Uuid, n: u32) {
    let event_id = System.draw_id();
    world.publish(&message(&Asked { id, n }, event_id).unwrap(), &event_id.to_string()).await;
}

#[tokio::test]
async fn held_deliveries_are_redriven_in_order_until_the_first_failure() {
    let bed = Bed::after_losing(CHARGE, true).await;
    send(&bed.world, KEY, CANCEL).await;
    send(&bed.world, KEY, NOTE).await;
    bed.world.until_acknowledged(4).await;

    bed.redrive(json!({}), 1).await;
    assert_eq!(bed.effects().await, [0; 0], "the charge still fails");
    bed.redrive(json!({ "subscriber": "cancel" }), 2).await;
    assert_eq!(bed.effects().await, [0; 0], "a selection does not overtake it");
    // An automatic retry does not overtake it either.
    let waiting = bed.world.count(DIVERGED).await;
    let retry = "update mesh.dead_letter set state = 'parked', reason = 'retrying'
                 where id = (select id from mesh.dead_letter where subscriber = 'cancel' order by stream_sequence limit 1)";
    execute(bed.world.pool(), retry).await;
    bed.world.until_count(DIVERGED, waiting).await;
    assert_eq!(bed.effects().await, [0; 0]);

    bed.charge.set(false);
    bed.cancel.set(true);
    bed.redrive(json!({}), 3).await;
    assert_eq!(bed.effects().await, [CHARGE], "the note waits for the cancellation");
    bed.assert_due_as_before().await;

    bed.cancel.set(false);
    bed.redrive(json!({ "subscriber": "cancel" }), 4).await;
    assert_eq!((bed.effects().await, bed.world.count(LETTERS).await), (vec![CHARGE, CANCEL, NOTE], 0));
    bed.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_lost_delivery_holds_only_the_keys_of_its_cause_and_its_event() {
    let bed = Bed::after_losing(CHARGE_OTHER, true).await;
    for key in [KEY, OTHER, Uuid::from_u128(3)] {
        send(&bed.world, key, CANCEL).await;
    }
    bed.world.until_acknowledged(5).await;

    bed.redrive(json!({}), 1).await;
    assert_eq!(bed.effects().await, [CANCEL], "only that of the third key");

    bed.charge.set(false);
    bed.redrive(json!({}), 2).await;
    assert_eq!(bed.effects().await, [CANCEL, CHARGE_OTHER, CANCEL, CANCEL]);
    bed.running.stop().await.unwrap();
}

#[tokio::test]
async fn an_earlier_delivery_that_publishes_on_a_held_key_waits_for_the_holder() {
    let bed = Bed::after_losing(CHARGE_OTHER, true).await;
    send(&bed.world, OTHER, CHARGE).await;
    bed.world.until_acknowledged(3).await;
    // As if the consumer had lagged on that key.
    execute(
        bed.world.pool(),
        format!("update mesh.dead_letter set stream_sequence = 0 where partition_key = '{OTHER}'"),
    )
    .await;
    bed.charge.set(false);

    bed.redrive(json!({}), 1).await;
    assert_eq!(bed.effects().await, [CHARGE_OTHER]);
    bed.redrive(json!({}), 2).await;
    assert_eq!((bed.effects().await, bed.world.count(LETTERS).await), (vec![CHARGE_OTHER, CHARGE], 0));
    bed.running.stop().await.unwrap();
}

#[tokio::test]
async fn a_redone_delivery_schedules_from_its_original_time() {
    let bed = Bed::after_losing(CHARGE, false).await;
    assert_eq!((bed.effects().await, bed.world.count(LETTERS).await), (vec![CHARGE], 0));
    bed.assert_due_as_before().await;
    bed.running.stop().await.unwrap();
}
