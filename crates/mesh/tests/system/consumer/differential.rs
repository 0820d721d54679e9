//! Load never changes what a handler does: seeded handlers leave the same results alone and in batches.

mod habits;

use std::ops::Range;

use futures_util::future::join_all;
use mesh::testing::{self, TestBed};
use testkit::TestDatabase;
use tokio::net::TcpListener;
use uuid::Uuid;

use super::shared::{EVENTS, publish_backlog};
use crate::probe::{Answered, opened, service};
use crate::world::{World, count, database, execute};
use habits::{Habit, Habitual, TABLES, TRIGGER};

const QUICK: [Habit; 8] = [
    Habit::ShowsAttempt,
    Habit::SetsTenant,
    Habit::CountsSecrets,
    Habit::SetsContext,
    Habit::Publishes,
    Habit::CatchesItsOwnError,
    Habit::WritesInSavepoint,
    Habit::Wishes,
];

/// One member of each of the first batches has one of these. The last batch has none.
const TROUBLES: [Habit; 5] =
    [Habit::CatchesWhileLocked, Habit::WishesWhileLocked, Habit::Fails, Habit::Rejects, Habit::CatchesWhileSlow];

const BATCH: u32 = 16;

fn batches() -> impl Iterator<Item = Range<u32>> {
    (0..).take(TROUBLES.len() + 1).map(|batch| batch * BATCH..(batch + 1) * BATCH)
}

fn seeded(n: u32) -> Vec<Habit> {
    let mut random = fastrand::Rng::with_seed(n.into());
    let mut habits = Vec::from_iter((0..random.u8(1..5)).map(|_| random.choice(QUICK).unwrap()));
    habits.extend(TROUBLES.get((n / BATCH) as usize).filter(|_| n % BATCH == 11));
    habits
}

async fn bed(schema: &str, habits_of: fn(u32) -> Vec<Habit>) -> (TestDatabase, TestBed) {
    let database = database().await;
    let pool = database.pool().clone();
    execute(&pool, format!("{TABLES} {schema}")).await;
    let handler = Habitual { habits_of, pool: pool.clone() };
    (database, TestBed::new(service().subscribe(handler.clone()).post("/{n}", handler), pool))
}

/// Returns the verdict of each delivery.
async fn deliver(bed: &TestBed, numbers: Range<u32>, is_shared: bool) -> Vec<String> {
    let message = |n: u32| testing::message(&opened(u128::from(n) + 1, n), Uuid::from_u128(u128::from(n) + 1)).unwrap();
    let mut verdicts = Vec::new();
    if is_shared {
        verdicts = bed.deliver_message_batch(numbers.map(message).collect()).await.unwrap();
    } else {
        for n in numbers {
            verdicts.push(bed.deliver_message(message(n), false).await);
        }
    }
    verdicts.iter().flatten().map(|(_, verdict)| verdict.label().to_owned()).collect()
}

/// Returns the reply to each request. Requests share transactions only when they arrive together.
async fn request(url: &str, numbers: Range<u32>, is_shared: bool) -> Vec<String> {
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let post = async |n: &u32| {
        let response = http.post(format!("{url}/{n}")).send().await.unwrap();
        let status = response.status();
        let body: serde_json::Value = response.json().await.unwrap();
        format!("{status} {}", body.get("detail").unwrap_or(&body))
    };
    let mut replies = Vec::new();
    for together in Vec::from_iter(numbers).chunks(if is_shared { BATCH as usize } else { 1 }) {
        replies.extend(join_all(together.iter().map(post)).await);
    }
    replies
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Work {
    Deliveries,
    Requests,
}

/// Runs the seeded handlers, and returns a line for each verdict or reply, row, attempt and event.
async fn results(work: Work, schema: &str, is_shared: bool) -> Vec<String> {
    let (_database, mut bed) = bed(schema, seeded).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, bed.router().unwrap()).into_future());
    let mut lines = Vec::new();
    for numbers in batches() {
        lines.extend(match work {
            Work::Deliveries => deliver(&bed, numbers, is_shared).await,
            Work::Requests => request(&url, numbers, is_shared).await,
        });
    }
    let saved_commits = count(bed.pool(), "select count(distinct n) - count(distinct tx) from seen").await;
    assert_eq!(saved_commits > 0, is_shared, "{work:?} have saved {saved_commits} commits");

    let stored = "select (n, place, found)::text from seen
                  union all select (event_id, attempts)::text from mesh.delivery_attempt
                  union all select (event_id, attempts, reason)::text from mesh.dead_letter order by 1";
    lines.extend(sqlx::query_scalar::<_, String>(stored).fetch_all(bed.pool()).await.unwrap());
    let mut events = bed.published::<Answered>().await.unwrap();
    events.sort_by_key(|(metadata, event)| (event.n, metadata.sequence));
    for (metadata, event) in events {
        // A request's ids are random.
        let id = (work == Work::Deliveries).then_some(metadata.id);
        lines.push(format!("{event:?} {id:?} {:?}", metadata.extensions));
    }
    lines
}

async fn assert_same_results(work: Work) {
    for schema in ["", TRIGGER] {
        let (alone, shared) = tokio::join!(results(work, schema, false), results(work, schema, true));
        assert!(alone.iter().any(|line| line.contains("CatchesWhileLocked done")), "{alone:#?}");
        for (alone, shared) in alone.iter().zip(&shared) {
            assert_eq!(alone, shared, "alone and in a batch");
        }
        assert_eq!(alone.len(), shared.len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deliveries_leave_the_same_results_alone_and_in_batches() {
    assert_same_results(Work::Deliveries).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_leave_the_same_results_alone_and_in_batches() {
    assert_same_results(Work::Requests).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_ends_before_its_savepoints_and_exception_blocks_exceed_64() {
    let (_database, bed) = bed(TRIGGER, |_| vec![Habit::WritesInSavepoint, Habit::Wishes, Habit::Wishes]).await;
    assert_eq!(deliver(&bed, 0..40, true).await, ["handled"; 40]);
    let most = "select count(distinct xmin::text) from seen where place < 0 group by tx order by 1 desc limit 1";
    let most = count(bed.pool(), most).await;
    assert!(most <= 64, "a transaction had {most} subtransactions");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_that_hang_hold_up_no_other_key_and_use_no_attempt_of_one() {
    let world = World::start().await;
    execute(world.pool(), TABLES).await;
    // The runtime's own statement timeout would end the statements within the test's patience.
    let patient =
        "do $$ begin execute format('alter database %I set statement_timeout = 3600000', current_database()); end $$";
    execute(world.pool(), patient).await;
    publish_backlog(&world).await;
    let habits_of = |n| match n {
        40 => vec![Habit::HangsInDeferredWrite],
        100 => vec![Habit::HangsInStatement],
        160 => vec![Habit::HangsInProgram],
        _ => vec![Habit::ShowsAttempt],
    };
    let running = world.run(service().subscribe(Habitual { habits_of, pool: world.pool().clone() })).await;
    world.until_count("select count(*) from seen", i64::from(EVENTS) - 3).await;
    let of_others = "select count(*) from seen where found <> 'ShowsAttempt 1'";
    assert_eq!(world.count(of_others).await, 0);
    running.kill();
}
