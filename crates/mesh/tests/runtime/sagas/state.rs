//! The life of a stored state: upgrades, limits and its end.

use sagamesh::prelude::*;
use sagamesh::testing::{Running, SagaTest, TestBed};
use sagamesh::{DeadReason, Verdict};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::sagas::events::*;
use crate::fixtures::sagas::trip::Trip;
use crate::fixtures::sagas::{Tally, added};
use crate::probe::service;
use crate::world::{PATIENCE, World, count, database, durable, execute, stream};

/// A later build's [`Tally`].
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Lines {
    lines: Vec<String>,
}

fn to_lines(mut old: Value) -> Result<Value, String> {
    Ok(json!({ "lines": [old["text"].take()] }))
}

#[saga("tally", version = 3, upcast(from = 2, with = Ok), upcast(from = 1, with = to_lines))]
impl Lines {
    #[step(key = account, name = "add-line")]
    async fn add(&mut self, tx: &mut Tx, received: &Received<Added>) -> Result<Handled, Failure> {
        self.lines.push(received.event.text.clone());
        let insert = sqlx::query("insert into effect (event_id, key, n) values ($1, $1, 1 / length($2))");
        insert.bind(received.metadata.id).bind(&received.event.text).execute(&mut *tx).await?;
        Ok(Handled::Effect)
    }

    #[step]
    fn undeclared(&mut self, effects: &mut Effects, event: &HotelBooked) {
        effects.publish(TripConfirmed { trip_id: event.trip_id });
    }
}

#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "probe", key = claim)]
struct ParcelLost {
    claim: String,
    #[event(personal)]
    name: String,
    street: String,
}

#[derive(Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
struct Claim {
    name: String,
    street: String,
    is_paid: bool,
}

#[saga("claim", personal = ["street"], ends_when = self.is_paid)]
impl Claim {
    #[step]
    fn lost(&mut self, _: &mut Effects, event: &ParcelLost) {
        *self = Self { name: event.name.clone(), street: event.street.clone(), is_paid: event.claim != "open" };
    }
}

async fn verdict(bed: &TestBed, event: Added) -> Verdict {
    bed.deliver(&event).await.unwrap().remove(0).1
}

async fn rejection(bed: &TestBed, event: Added) -> String {
    assert_eq!(verdict(bed, event).await, Verdict::Dead(DeadReason::Rejected));
    sqlx::query_scalar("select detail from mesh.dead_letter order by id desc").fetch_one(bed.pool()).await.unwrap()
}

#[tokio::test]
async fn a_new_build_upcasts_the_state_and_the_old_one_leaves_it_alone() {
    let (database, old) = TestBed::start(service().saga::<Tally>()).await.unwrap();
    let new = TestBed::new(service().saga::<Lines>(), database.pool().clone());
    assert_eq!(verdict(&old, added(1, "a", "one")).await, Verdict::Handled);
    assert_eq!(new.deliver(&added(2, "a", "two")).await.unwrap(), [("add-line", Verdict::Handled)]);
    assert!(matches!(verdict(&old, added(3, "a", "three")).await, Verdict::Retry(_)));
    assert!(matches!(verdict(&new, added(4, "a", "")).await, Verdict::Retry(_)), "its statement fails");
    assert_eq!(Lines::load(database.pool(), "a").await.unwrap().unwrap().lines, ["one", "two"]);
    assert_eq!(count(database.pool(), "select count(*) from effect").await, 1);
}

#[tokio::test]
async fn a_state_that_is_unreadable_or_too_large_is_a_dead_letter_with_the_cause() {
    let database = database().await;
    let bed = TestBed::new(service().saga::<Tally>(), database.pool().clone());
    let broken = r#"insert into mesh.saga_state values ('tally', 'a', '{"text": 7}', 1), ('tally', 'b', '{}', 0)"#;
    execute(bed.pool(), broken).await;
    let cause = rejection(&bed, added(1, "a", "x")).await;
    assert!(cause.starts_with("saga tally, key a: the stored state cannot be read: text: invalid type"), "{cause}");
    assert!(rejection(&bed, added(2, "b", "x")).await.contains("add `upcast(from = 0"));
    assert!(rejection(&bed, added(3, &"k".repeat(129), "x")).await.ends_with("a key has 1 to 128 bytes"));

    // `{"text":""}` has 11 bytes.
    for bytes in [32_768, 32_768, 32_768, 32_768 - 11] {
        assert_eq!(verdict(&bed, added(4, "c", &"x".repeat(bytes))).await, Verdict::Handled);
    }
    assert!(rejection(&bed, added(4, "c", "x")).await.ends_with("has 131073 bytes, and the limit is 131072"));
    assert_eq!(bed.published::<Summed>().await.unwrap().len(), 4);

    assert_eq!(verdict(&bed, added(5, "ignored", "")).await, Verdict::NoEffect("state_unchanged"));
    assert_eq!(count(bed.pool(), "select count(*) from mesh.saga_state").await, 3);

    execute(bed.pool(), r#"insert into mesh.saga_state values ('tally', 'd', '{"text": "", "closed": true}', 1)"#)
        .await;
    let cause = rejection(&bed, added(6, "d", "x")).await;
    assert!(
        cause.ends_with("has `closed`, which this build would drop: set `version = 2` and add an upcast"),
        "{cause}"
    );
}

/// The open transaction has locked the saga as a library's step does, and its row is not visible yet.
#[tokio::test]
async fn all_spellings_of_a_uuid_have_one_state_even_if_their_first_steps_race() {
    let (database, bed) = TestBed::start(service().saga::<Tally>()).await.unwrap();
    let lower = "0198c0de-0000-7000-8000-00000000abcd";
    let upper = lower.to_uppercase();
    let mixed = lower.replace('a', "A");
    let mut first = database.pool().begin().await.unwrap();
    let lock = sqlx::query("select mesh.lock_ordinary(jsonb_build_object('saga', 'tally', 'key', $1::text))");
    lock.bind(&upper).execute(&mut *first).await.unwrap();
    sqlx::query(r#"update mesh.saga_state set state = '{"text": "a"}'"#).execute(&mut *first).await.unwrap();
    let commit_when_awaited = async {
        let waiting =
            "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";
        let has_rival = || async { (count(database.pool(), waiting).await > 0).then_some(()).ok_or("none yet") };
        wait::until("a step waits for the saga", PATIENCE, has_rival).await.unwrap();
        first.commit().await.unwrap();
    };
    let (second, ()) = tokio::join!(verdict(&bed, added(1, lower, "b")), commit_when_awaited);
    assert_eq!([second, verdict(&bed, added(2, &mixed, "c")).await], [Verdict::Handled, Verdict::Handled]);
    assert_eq!(Tally::load(database.pool(), lower).await.unwrap().unwrap().text, "abc");
    assert_eq!(count(database.pool(), "select count(*) from mesh.saga_state").await, 1);
}

#[test]
fn a_test_without_a_database_names_what_it_cannot_run() {
    let mut test = SagaTest::<Lines>::new();
    let trip_id = Uuid::max();
    let mut error = |event: &dyn sagamesh::AnyEvent| test.deliver(event).unwrap_err().to_string();
    assert!(error(&added(1, "a", "x")).contains("takes a `Tx`"));
    assert!(error(&HotelBooked { trip_id }).contains("published probe.trip_confirmed: add it"));
    assert!(error(&FlightBooked { trip_id }).contains("has no step for"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ended_saga_does_not_start_again_after_the_janitor_has_run() {
    let mut expiring = stream();
    expiring["max_age"] = json!(86_400_000_000_000_u64);
    let world = World::declared(&expiring, &durable()).await;
    let bed = TestBed::new(service().saga::<Trip>(), world.pool().clone());
    let trip_id = Uuid::from_u128(1);
    bed.deliver(&FlightRefused { trip_id }).await.unwrap();
    assert_eq!(bed.published::<TripCancelled>().await.unwrap().len(), 1);
    execute(world.pool(), "update mesh.saga_state set quiet_from = quiet_from - interval '1 year'").await;
    execute(world.pool(), "update mesh.saga_step set handled_at = handled_at - interval '1 year'").await;

    let janitor = world.run(service()).await;
    world.until_count("select count(*) from mesh.saga_step", 0).await;
    world.until_published().await;
    janitor.stop().await.unwrap();
    bed.deliver(&HotelRefused { trip_id }).await.unwrap();
    assert!(bed.published::<TripCancelled>().await.unwrap().is_empty(), "the trip is cancelled once");

    let refused = Running::start(service().saga::<Tally>().saga::<Lines>(), world.config()).await.unwrap_err();
    assert_eq!(refused.to_string(), "two sagas are named tally: rename one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_personal_fields_of_an_ended_saga_expire_and_a_late_event_is_then_a_dead_letter() {
    const STATES: &str = "select concat_ws(' ', key, state) from mesh.saga_state order by key";
    let mut expiring = stream();
    expiring["max_age"] = json!(86_400_000_000_000_u64);
    let world = World::declared(&expiring, &durable()).await;
    let pool = world.pool();
    let bed = TestBed::new(service().saga::<Claim>(), pool.clone());
    let report = async |claim: &str, name: &str| {
        let lost = ParcelLost { claim: claim.to_owned(), name: name.to_owned(), street: name.to_lowercase() };
        bed.deliver(&lost).await.unwrap().remove(0).1
    };
    for (claim, name) in [("cleared", ""), ("old", "Ann"), ("open", "Bo"), ("recent", "Cy"), ("waiting", "Ed")] {
        report(claim, name).await;
    }
    execute(pool, "update mesh.saga_state set quiet_from = quiet_from - interval '25 hours' where key <> 'recent'")
        .await;
    let waiting = "update mesh.saga_state set keyed_by_field = '{by-field}' where key = 'waiting';
                   insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                                 subject, headers, payload, stream_sequence, build)
                   values ('by-field', gen_random_uuid(), 't', 'another key', 'dead', 'rejected', '', 1, 's', '[]', '', 1, 'b')";
    execute(pool, waiting).await;

    let janitor = world.run(service().saga::<Claim>()).await;
    world.until_count("select count(*) from mesh.saga_state where quiet_from = 'infinity'", 2).await;
    janitor.stop().await.unwrap();
    let states: Vec<String> = sqlx::query_scalar(STATES).fetch_all(pool).await.unwrap();
    let expected = [
        r#"cleared {"name":"","street":"","is_paid":true}"#,
        r#"old {"is_paid":true}"#,
        r#"open {"name":"Bo","street":"bo","is_paid":false}"#,
        r#"recent {"name":"Cy","street":"cy","is_paid":true}"#,
        r#"waiting {"name":"Ed","street":"ed","is_paid":true}"#,
    ];
    assert_eq!(states, expected);
    assert_eq!(Claim::load(pool, "old").await.unwrap(), Some(Claim { is_paid: true, ..Claim::default() }));
    assert_eq!(report("cleared", "Di").await, Verdict::Handled);
    assert_eq!(report("old", "Ann").await, Verdict::Dead(DeadReason::Rejected));
    assert_eq!(
        count(pool, "select count(*) from mesh.dead_letter where detail ~ 'personal fields have expired'").await,
        1
    );
    assert_eq!(count(pool, "select count(flow_id) from mesh.saga_state").await, 5, "`erase` finds a state by its flow");
}
