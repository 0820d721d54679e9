//! Counts the SQL round trips of a delivery that comes alone, and checks what the claim does in place of the sidecar's lookup.
//!
//! The program is behind PgBouncer in transaction mode.

mod wire;

use rig::PATIENCE;
use sagamesh_testkit::{Pooler, wait};
use serde_json::json;

use crate::suite::probe::{Probe, Replica};
use crate::suite::{Adapter, PG, PSYCOPG};
use wire::{RoundTrip, Wire};

/// Its handler has one statement.
const SUBSCRIBER: &str = "note-weight";

#[tokio::test]
async fn a_lone_delivery_takes_five_round_trips_on_node_postgres() {
    check(PG).await;
}

#[tokio::test]
async fn a_lone_delivery_takes_five_round_trips_on_psycopg() {
    check(PSYCOPG).await;
}

async fn check(adapter: Adapter) {
    let probe = Probe::new(adapter, &[]).await;
    let pooler = Pooler::in_transaction_mode(&probe.postgres, "probe", "").await.unwrap();
    let wire = Wire::default();
    let of_program = wire.before(pooler.address(), &pooler.through(&probe.database())).await;
    let of_sidecar = wire.before(probe.postgres.address(), &probe.database()).await;
    let replica = probe.start_with(&of_program, &of_sidecar).await;

    // The first answer tells the sidecar that this library reports whether its handler has run.
    weigh(&probe, "first").await;
    until_answered(&wire, "first").await;
    let earlier = wire.round_trips().len();
    weigh(&probe, "counted").await;
    until_answered(&wire, "counted").await;
    let trips = of_transaction(&wire.round_trips()[earlier..]);
    assert_eq!(trips.len(), 5, "begin, claim, handler, apply and commit: {trips:#?}");

    a_dead_letter_of_another_subscriber_blocks_its_key(&probe, &replica).await;
    weigh(&probe, "reopened").await;
    until_answered(&wire, "reopened").await;
    a_pause_holds(&probe, &replica).await;
}

async fn a_dead_letter_of_another_subscriber_blocks_its_key(probe: &Probe, replica: &Replica) {
    let letters = "select string_agg(subscriber || ' ' || state, ', ' order by id) from mesh.dead_letter
                   where partition_key = 'blocked'";
    replica.expect(202, "/work", &[], json!({ "id": "blocked", "how": "reject" })).await;
    probe.until(letters, "do-work dead").await;
    weigh(probe, "blocked").await;
    probe.until(letters, "do-work dead, note-weight parked").await;
    assert_eq!(replica.tap.answered(SUBSCRIBER, r#""subject":"blocked""#).len(), 1, "the claim has refused it");
}

/// The command returns once every earlier read of the pause has expired. So a request shows that the sidecar has made no other.
async fn a_pause_holds(probe: &Probe, replica: &Replica) {
    probe.project.expect(0, "subscribers pause probe note-weight --because stocktaking").await;
    weigh(probe, "paused").await;
    probe
        .until("select count(*) from mesh.dead_letter where partition_key = 'paused' and detail ~ 'stocktaking'", 1)
        .await;
    assert_eq!(replica.tap.answered(SUBSCRIBER, r#""subject":"paused""#).len(), 1, "the claim has refused it");
}

/// Publishes an event for [`SUBSCRIBER`].
async fn weigh(probe: &Probe, key: &str) {
    let publish = "select mesh.publish('probe.parcel_weighed.v1', $1, json_build_object('id', $1, 'kilos', 2), emitter => 'import')";
    sqlx::query(publish).bind(key).execute(&probe.pool).await.unwrap();
}

/// Waits until the sidecar has the program's answer for the key, which it then looks up.
async fn until_answered(wire: &Wire, key: &str) {
    let looked_up = wait::until("the lookup after the answer", PATIENCE, || async {
        let trips = wire.round_trips();
        let mut after =
            trips.iter().skip_while(|trip| !(trip.sent.contains("mesh.claim_all") && trip.sent.contains(key)));
        let program = after.next().ok_or("no claim")?.client;
        let looks_up =
            |trip: &&RoundTrip| trip.client != program && trip.sent.contains(key) && trip.sent.contains(SUBSCRIBER);
        after.find(looks_up).map(drop).ok_or("no lookup")
    });
    looked_up.await.unwrap();
}

/// The round trips of the program's first transaction, and those of the sidecar about [`SUBSCRIBER`] before its commit.
fn of_transaction(trips: &[RoundTrip]) -> Vec<RoundTrip> {
    let program = trips.iter().find(|trip| trip.sent.contains("mesh.claim_all")).unwrap().client;
    let [begin, commit] = ["begin", "commit\0"].map(|statement| {
        trips.iter().position(|trip| trip.client == program && trip.sent.to_lowercase().contains(statement)).unwrap()
    });
    // The sidecar's background tasks name all subscribers together.
    let is_about_it = |trip: &&RoundTrip| trip.sent.contains(SUBSCRIBER) && !trip.sent.contains("do-work");
    let of_sidecar = trips[..commit].iter().filter(|trip| trip.client != program).filter(is_about_it);
    let of_program = trips[begin..=commit].iter().filter(|trip| trip.client == program);
    of_sidecar.chain(of_program).cloned().collect()
}
