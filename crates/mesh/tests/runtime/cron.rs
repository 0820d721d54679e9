//! A cron schedule publishes each run once, at the local time of its zone.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::anyhow;
use sagamesh::testing::{Running, TestBed};
use sagamesh::{Failure, Handled, Received, Subscriber, Tx};

use crate::fixtures::schedules::{Struck, striking, struck};
use crate::probe::service;
use crate::world::{World, count, database, execute};

const HOUR: Duration = Duration::from_secs(3_600);

/// Runs a schedule for some hours of 2027, and returns all runs in the database. Times are `MM-DDThh:mm` in UTC.
async fn runs(pool: &sqlx::PgPool, pattern: &str, from: &str, hours: u32) -> Vec<String> {
    runs_of(striking(pattern), pool, from, hours).await
}

async fn runs_of(service: sagamesh::Service, pool: &sqlx::PgPool, from: &str, hours: u32) -> Vec<String> {
    let bed = TestBed::new(service, pool.clone());
    bed.set_time(format!("2027-{from}:00.000Z").parse().unwrap());
    bed.advance(HOUR * hours).await.unwrap();
    bed.published::<Struck>().await.unwrap().into_iter().map(|(_, event)| event.at[5..16].to_owned()).collect()
}

/// Berlin is at +02:00 from 01:00 UTC on 28 March to 01:00 UTC on 31 October, and otherwise at +01:00.
#[tokio::test]
async fn daylight_saving_neither_skips_nor_repeats_a_fixed_time() {
    for (pattern, from, hours, expected) in [
        ("30 2 * * *", "03-27T00:00", 72, ["03-27T01:30", "03-28T01:00", "03-29T00:30"]),
        ("30 2 * * *", "10-30T00:00", 72, ["10-30T00:30", "10-31T00:30", "11-01T01:30"]),
        ("30 2,14 * * *", "10-31T00:00", 26, ["10-31T00:30", "10-31T13:30", "11-01T01:30"]),
        ("30 * * * *", "03-28T00:00", 3, ["03-28T00:30", "03-28T01:30", "03-28T02:30"]),
        ("30 * * * *", "10-31T00:00", 3, ["10-31T00:30", "10-31T01:30", "10-31T02:30"]),
    ] {
        assert_eq!(runs(database().await.pool(), pattern, from, hours).await, expected, "{pattern}");
    }
}

#[tokio::test]
async fn runs_that_were_missed_across_daylight_saving_are_made_up_once() {
    for (from, until, expected) in [
        ("03-27T00:00", "03-30T00:00", ["03-27T01:30", "03-28T01:00", "03-29T00:30"]),
        ("10-30T00:00", "11-02T00:00", ["10-30T00:30", "10-31T00:30", "11-01T01:30"]),
    ] {
        let database = database().await;
        runs(database.pool(), "30 2 * * *", from, 0).await;
        assert_eq!(runs(database.pool(), "30 2 * * *", until, 0).await, expected);
    }
}

#[tokio::test]
async fn missed_runs_are_made_up_in_order_and_a_changed_schedule_adds_none() {
    let database = database().await;
    let pool = database.pool();
    assert_eq!(runs(pool, "0 3 * * *", "01-06T12:00", 1).await.len(), 0, "nothing was missed before the first start");
    assert_eq!(runs(pool, "0 3 * * *", "01-09T12:00", 1).await, ["01-07T02:00", "01-08T02:00", "01-09T02:00"]);
    assert_eq!(runs(pool, "0 3 * * *", "01-09T01:00", 2).await.len(), 3, "the clock was set back");
    assert_eq!(runs(pool, "0 5 * * *", "01-09T13:00", 24).await[3..], ["01-10T04:00"]);
    assert_eq!(runs(pool, "0 * * * *", "01-10T13:30", 1).await[4..], ["01-10T14:00"]);
    let latest_only = service().cron_latest_only("strike", "0 * * * *", "UTC", struck);
    assert_eq!(runs_of(latest_only, pool, "01-11T13:30", 0).await[5..], ["01-11T13:00"]);
    assert_eq!(count(pool, "select count(omission) from mesh.cron").await, 0);
}

#[tokio::test]
async fn a_schedule_resumes_after_a_wrong_clock_and_repeats_no_run() {
    let database = database().await;
    let pool = database.pool();
    let latest_only = || service().cron_latest_only("strike", "0 * * * *", "UTC", struck);
    runs_of(latest_only(), pool, "01-10T00:30", 0).await;
    assert_eq!(runs_of(latest_only(), pool, "01-10T03:30", 0).await, ["01-10T03:00"], "the clock is ahead");
    let corrected = runs_of(latest_only(), pool, "01-10T00:40", 4).await;
    assert_eq!(corrected, ["01-10T03:00", "01-10T01:00", "01-10T02:00", "01-10T04:00"]);

    runs(pool, "0 * * * *", "01-01T00:30", 0).await;
    assert_eq!(runs(pool, "0 * * * *", "01-10T04:50", 1).await[4..], ["01-10T05:00"], "the clock was nine days behind");
}

/// Notes the year of each execution. The first run is retried, the second is parked, and the third becomes a dead letter.
#[derive(Clone, Default)]
struct Stumble(Arc<Mutex<Vec<i32>>>);

impl Subscriber for Stumble {
    type Event = Struck;
    const NAME: &'static str = "stumble";

    async fn handle(&self, _: &mut Tx, received: Received<Struck>) -> Result<Handled, Failure> {
        let mut years = self.0.lock().unwrap();
        years.push(received.event.at[..4].parse().unwrap());
        match years.len() {
            1 => Err(anyhow!("a passing fault").into()),
            3 => Err(Failure::retry_after(Duration::from_secs(1), "not yet")),
            5 => Err(Failure::Reject(anyhow!("a lasting fault"))),
            _ => Ok(Handled::Effect),
        }
    }
}

const FOUR_MISSED: &str = "insert into mesh.cron (name, next_at, updated_at)
                           values ('strike', now() - interval '4 years', now() - interval '5 years')";
const CAUGHT_UP: &str = "select count(*) from mesh.cron where next_at > now() and deliveries is null";
const PUBLISHED: &str = "select count(*) from mesh.key_version";

#[tokio::test]
async fn a_run_waits_until_the_previous_one_is_handled_or_dead() {
    let world = World::start().await;
    execute(world.pool(), FOUR_MISSED).await;
    let subscriber = Stumble::default();
    let running = world.run(striking("@yearly").subscribe(subscriber.clone())).await;
    world.until_count(CAUGHT_UP, 1).await;
    running.stop().await.unwrap();
    let years = subscriber.0.lock().unwrap();
    let runs: Vec<_> = years.iter().map(|year| year - years[0]).collect();
    assert_eq!(runs, [0, 0, 1, 1, 2, 3]);
}

#[tokio::test]
async fn a_schedule_misses_runs_only_while_a_build_declares_it() {
    let world = World::start().await;
    // In the second round the declaring build is older than the mark, as in a rollout.
    for (marked_for, made_up) in [("1 hour", 0), ("0", 4)] {
        let declaring = striking("@yearly");
        execute(world.pool(), format!("delete from mesh.cron; {FOUR_MISSED}")).await;
        let lacking = world.run(service()).await;
        world.until_count("select count(undeclared_at) from mesh.cron", 1).await;
        lacking.stop().await.unwrap();
        execute(world.pool(), format!("update mesh.cron set undeclared_at = undeclared_at - interval '{marked_for}'"))
            .await;
        let running = world.run(declaring).await;
        world.until_count(CAUGHT_UP, 1).await;
        running.stop().await.unwrap();
        assert_eq!(world.count(PUBLISHED).await, made_up);
    }
}

/// From 00:01 to 17:00, 1,020 runs are missed.
#[tokio::test]
async fn runs_beyond_the_limit_are_left_out_and_recorded() {
    let database = database().await;
    let pool = database.pool();
    runs(pool, "* * * * *", "01-01T00:00", 0).await;
    let expected = (21..=1_020).map(|minute| format!("01-01T{:02}:{:02}", minute / 60, minute % 60));
    assert_eq!(runs(pool, "* * * * *", "01-01T17:00", 0).await, Vec::from_iter(expected));
    let omission: String = sqlx::query_scalar("select omission from mesh.cron").fetch_one(pool).await.unwrap();
    assert!(omission.contains("from 2027-01-01T00:01") && omission.contains("with 2027-01-01T00:21"), "{omission}");
}

#[tokio::test]
async fn replicas_that_tick_together_publish_each_run_once() {
    let database = database().await;
    let replicas = [(); 3].map(|()| runs(database.pool(), "0 * * * *", "01-01T00:30", 20));
    let expected: Vec<String> = (1..=20).map(|hour| format!("01-01T{hour:02}:00")).collect();
    for runs in futures_util::future::join_all(replicas).await {
        assert_eq!(runs, expected);
    }
}

#[tokio::test]
async fn a_service_with_a_bad_schedule_does_not_start() {
    let world = World::start().await;
    for (service, expected) in [
        (striking("61 * * * *"), "`strike` is invalid: pattern \"61 * * * *\": "),
        (striking("0 0 30 2 *"), "matches no date"),
        (service().cron("strike", "@daily", "Berlin", struck), "\"Berlin\" is no IANA time zone"),
        (striking("@daily").cron("strike", "0 0 L * *", "UTC", struck), "two cron schedules are named `strike`"),
    ] {
        let error = Running::start(service, world.config()).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
