//! A booking is charged at most once and refunded if cancelled, however the gateway fails and wherever `cards` is killed.

use std::fs;
use std::path::Path;

use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Program, TestDatabase, wait};
use uuid::Uuid;

use crate::gateway::{DECLINED, FAILING, Gateway, HELD, PROMPT, SLOW, TOO_LATE};
use crate::{Bookings, PATIENCE, count, http, until_count};

const BOOKINGS: &str = env!("CARGO_BIN_EXE_bookings");
const CARDS: &str = env!("CARGO_BIN_EXE_cards");

/// Failpoints: before the call, after it, and at each step from recording its result to publishing its event.
const STEPS: [&str; 6] = [
    "consume.after_receive",
    "consume.after_inbox_insert",
    "consume.after_effect_before_outbox",
    "consume.before_commit",
    "consume.after_commit_before_ack",
    "relay.after_publish_before_ack",
];

struct World {
    application: ChildProcess,
    bookings: Bookings,
    gateway: Gateway,
    nats: Nats,
    of_bookings: TestDatabase,
    of_cards: TestDatabase,
}

impl World {
    async fn start() -> Self {
        Self::with_consumers(|declared| declared).await
    }

    async fn with_consumers(edit: fn(String) -> String) -> Self {
        let nats = Nats::start(NatsOptions::new()).await.unwrap();
        let declared = sagamesh_testkit::scratch::dir("nats").unwrap();
        let example = Path::new(env!("CARGO_MANIFEST_DIR"));
        fs::create_dir(declared.path().join("consumers")).unwrap();
        fs::copy(example.join("../../nats/stream.json"), declared.path().join("stream.json")).unwrap();
        for file in ["consumers/bookings.json", "consumers/cards.json"] {
            let consumer = fs::read_to_string(example.join("nats").join(file)).unwrap();
            fs::write(declared.path().join(file), edit(consumer)).unwrap();
        }
        nats.apply(declared.path()).await.unwrap();
        let of_bookings = migrated("bookings", BOOKINGS).await;
        let of_cards = migrated("cards", CARDS).await;
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let program = program("bookings", BOOKINGS, &of_bookings, &nats).env("MESH_LISTEN", address.to_string());
        let application = ChildProcess::spawn(program).unwrap();
        let url = format!("http://{address}");
        let ready = wait::until("the application", PATIENCE, || async {
            let response =
                http::client().get(format!("{url}/readyz")).send().await.and_then(reqwest::Response::error_for_status);
            response.map_err(|error| format!("{error}: {}", application.log_tail(5)))
        });
        ready.await.unwrap();
        Self { application, bookings: Bookings(url), gateway: Gateway::start().await, nats, of_bookings, of_cards }
    }

    fn cards(&self, faults: &str) -> ChildProcess {
        let program = program("cards", CARDS, &self.of_cards, &self.nats).env("MESH_LISTEN", "127.0.0.1:0");
        ChildProcess::spawn(program.env("CARDS_GATEWAY_URL", &self.gateway.url).env("MESH_FAILPOINT", faults)).unwrap()
    }

    /// Waits until every event is handled, and compares the gateway's records with the application's.
    async fn check(self) {
        let bookings = self.of_bookings.pool();
        let cards = self.of_cards.pool();
        until_count(bookings, "select count(*) from booking where state = 'pending'", 0).await;
        let all: Vec<(Uuid, i32, String)> =
            sqlx::query_as("select id, cents, state from booking").fetch_all(bookings).await.unwrap();
        let cancelled = count(bookings, "select count(*) from booking where state = 'cancelled'").await;
        let claims = "select count(*) from mesh.inbox where no_effect is distinct from 'dead_letter' and subscriber =";
        until_count(cards, &format!("{claims} 'charge-card'"), i64::try_from(all.len()).unwrap()).await;
        until_count(cards, &format!("{claims} 'note-cancellation'"), cancelled).await;
        until_count(
            cards,
            "select count(*) from payment where is_cancelled and charge is not null and not is_refunded",
            0,
        )
        .await;
        for (booking, cents, state) in all {
            let account = self.gateway.account(booking);
            let moved = (account.charges.len(), account.refunds.len());
            let legal: &[_] = if state == "confirmed" { &[(1, 0)] } else { &[(0, 0), (1, 1)] };
            assert!(legal.contains(&moved), "{booking} of {cents} is {state}: {account:?}");
        }
        assert_eq!(count(bookings, "select count(*) from mesh.scheduled").await, 0, "every expiry is cancelled");
        assert!(self.application.shutdown(PATIENCE).await.success(), "{}", self.application.log_tail(10));
    }
}

fn program(name: &str, path: &str, database: &TestDatabase, nats: &Nats) -> Program {
    Program::new(name, path).clear_env().env("MESH_DATABASE_URL", database.url()).env("MESH_NATS_URL", nats.url())
}

async fn migrated(name: &'static str, path: &'static str) -> TestDatabase {
    let migrate = |url: String| async move {
        let child =
            ChildProcess::spawn(Program::new(name, path).arg("migrate").clear_env().env("MESH_DATABASE_URL", url))?;
        anyhow::ensure!(child.wait_exit(PATIENCE).await?.success(), "{}", child.log_tail(10));
        Ok(())
    };
    sagamesh_testkit::database(name, migrate).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_is_slow_fails_or_answers_too_late_charges_each_card_once() {
    let world = World::start().await;
    let _replicas = [world.cards(""), world.cards("")];
    let amounts = [PROMPT, SLOW, FAILING, TOO_LATE, DECLINED];
    for (n, cents) in (1..).zip(amounts.repeat(4)) {
        world.bookings.book(Uuid::from_u128(n), cents).await;
        if n % 2 == 0 {
            world.bookings.cancel(Uuid::from_u128(n)).await;
        }
    }
    // Bookings 3 and 9 are not cancelled, and succeed only by a retry.
    for n in [3, 9] {
        let confirmed =
            format!("select count(*) from booking where id = '{}' and state = 'confirmed'", Uuid::from_u128(n));
        until_count(world.of_bookings.pool(), &confirmed, 1).await;
        assert!(world.gateway.account(Uuid::from_u128(n)).requests > 1);
    }
    world.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kill_at_any_step_leaves_one_charge_or_none_and_a_refund_if_cancelled() {
    let world = World::start().await;
    for (n, step) in (1..).zip(STEPS) {
        world.bookings.book(Uuid::from_u128(n), PROMPT).await;
        let cards = world.cards(&format!("{step}=1:kill"));
        assert_eq!(cards.wait_exit(PATIENCE).await.unwrap().code(), None, "{step}: {}", cards.log_tail(10));
    }
    for n in [1, 2, 4] {
        world.bookings.cancel(Uuid::from_u128(n)).await;
    }
    let _cards = world.cards("");
    world.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancellation_that_overtakes_the_charge_is_refunded_once_across_kills_in_both_calls() {
    let unordered = |consumer: String| consumer.replace("across_replicas", "within_replica");
    let world = World::with_consumers(unordered).await;
    let booking = Uuid::from_u128(1);
    let cards = world.cards("");
    world.bookings.book(booking, HELD).await;
    world.gateway.until(booking, |account| account.charges.len() == 1).await;
    cards.kill9().await;

    // Without order across replicas, the request comes back only after its `ack_wait`, so the cancellation comes first.
    assert!(world.bookings.cancel(booking).await);
    let cards = world.cards("");
    until_count(world.of_cards.pool(), "select count(*) from payment where is_cancelled and charge is null", 1).await;
    world.gateway.release_charge(booking);
    world.gateway.until(booking, |account| account.refunds.len() == 1).await;
    cards.kill9().await;

    world.gateway.release_refund(booking);
    let _cards = world.cards("");
    let gateway = world.gateway.clone();
    world.check().await;
    let account = gateway.account(booking);
    assert!(account.refunds.len() == 1 && account.requests >= 4, "{account:?}");
}
