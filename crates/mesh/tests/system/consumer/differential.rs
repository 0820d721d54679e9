//! Load never changes what a handler does: seeded handlers leave the same results alone and in batches.

mod habits;
mod scenarios;

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use sagamesh::testing::{self, TestBed};
use sagamesh_testkit::TestDatabase;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgPoolOptions;
use tokio::net::TcpListener;
use uuid::Uuid;

use super::shared::{EVENTS, publish_backlog};
use crate::probe::{Answered, opened, service};
use crate::world::{PATIENCE, World, count, database, execute};
use habits::{Habit, Habitual, ON_CONNECT, TABLES};
use scenarios::{NO_PLAIN_SCHEMA, NO_PLAIN_WORK, PLAIN, Scenario};

const BATCH: u32 = 16;

/// Takes every schema for plain.
const WEAKEN_RULE: &str = "
    create or replace function mesh.why_not_plain() returns text language sql as 'select null';
    create or replace function mesh.confirm_plain_schema() returns void language sql as ''";

/// How many calm batches follow those with a trouble. On a busy machine the first batches, whose connections are new, may all time
/// out. So a test that needs a shared transaction tries the next length until it has seen one.
const LENGTHS: [usize; 3] = [1, 8, 40];

fn batches(scenario: &Scenario, length: usize) -> impl Iterator<Item = Range<u32>> + use<> {
    (0..).take(scenario.troubles.len().max(1) + length).map(|batch| batch * BATCH..(batch + 1) * BATCH)
}

fn seeded(scenario: &Scenario, n: u32) -> Vec<Habit> {
    let mut random = fastrand::Rng::with_seed(n.into());
    let choices = [&Habit::ORDINARY[..], scenario.habits, scenario.habits].concat();
    let mut habits = Vec::from_iter((0..random.u8(2..6)).map(|_| *random.choice(&choices).unwrap()));
    if n % BATCH == 11 {
        habits.extend(scenario.troubles.get((n / BATCH) as usize));
    }
    habits
}

async fn bed(scenario: &'static Scenario) -> (TestDatabase, TestBed) {
    let database = database().await;
    execute(database.pool(), format!("{TABLES} {}", scenario.schema)).await;
    let pool = PgPoolOptions::new().max_connections(4).acquire_timeout(PATIENCE).after_connect(|connection, _| {
        let settings = sqlx::raw_sql(AssertSqlSafe(format!("{ON_CONNECT} {}", scenario.on_connect)));
        Box::pin(async move { settings.execute(connection).await.map(drop) })
    });
    let handler = Habitual { habits_of: Arc::new(|n| seeded(scenario, n)), pool: database.pool().clone() };
    let service = service().subscribe(handler.clone()).post("/{n}", handler);
    let bed = TestBed::new(service, pool.connect_lazy(database.url()).unwrap());
    (database, bed)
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

#[derive(Debug, Clone, Copy, PartialEq)]
enum Load {
    Alone,
    Together,
    TogetherUnderWeakRule,
}

struct Results {
    /// One for each verdict or reply, row, attempt and event.
    lines: Vec<String>,
    saved_commits: i64,
}

async fn results(work: Work, scenario: &'static Scenario, length: usize, load: Load) -> Results {
    let (_database, mut bed) = bed(scenario).await;
    if load == Load::TogetherUnderWeakRule {
        execute(bed.pool(), WEAKEN_RULE).await;
    }
    let is_shared = load != Load::Alone;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, bed.router().unwrap()).into_future());
    let mut lines = Vec::new();
    for numbers in batches(scenario, length) {
        lines.extend(match work {
            Work::Deliveries => deliver(&bed, numbers, is_shared).await,
            Work::Requests => request(&url, numbers, is_shared).await,
        });
    }
    let saved = "select count(*) - count(distinct xmin::text) from seen where place = 0";
    let saved_commits = count(bed.pool(), saved).await;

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
    Results { lines, saved_commits }
}

/// Returns the number of commits that batches have saved.
async fn compare(work: Work, scenario: &'static Scenario, length: usize) -> i64 {
    let name = scenario.name;
    let of = |load| results(work, scenario, length, load);
    let (alone, together) = tokio::join!(of(Load::Alone), of(Load::Together));
    assert!(alone.lines.iter().any(|line| line.contains(scenario.shows)), "{name}: {:#?}", alone.lines);
    assert_eq!(alone.saved_commits, 0, "{name}");
    for (alone, together) in alone.lines.iter().zip(&together.lines) {
        assert_eq!(alone, together, "{name}: alone and in a batch");
    }
    assert_eq!(alone.lines.len(), together.lines.len(), "{name}");
    together.saved_commits
}

async fn compare_until_shared(work: Work, scenario: &'static Scenario) {
    for length in LENGTHS {
        if compare(work, scenario, length).await > 0 {
            return;
        }
    }
    panic!("{}: nothing has shared a transaction", scenario.name);
}

async fn assert_same_results(work: Work) {
    for scenario in &PLAIN {
        compare_until_shared(work, scenario).await;
    }
    for scenario in &NO_PLAIN_SCHEMA {
        assert_eq!(compare(work, scenario, LENGTHS[0]).await, 0, "{}", scenario.name);
    }
    // A handler shares for as long as it has been plain.
    for scenario in &NO_PLAIN_WORK {
        compare(work, scenario, LENGTHS[0]).await;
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

async fn differs_under_weak_rule(scenario: &'static Scenario) -> bool {
    for length in LENGTHS {
        let of = |load| results(Work::Deliveries, scenario, length, load);
        let (alone, together) = tokio::join!(of(Load::Alone), of(Load::TogetherUnderWeakRule));
        if alone.lines != together.lines {
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_rule_a_batch_would_change_results() {
    for scenario in &NO_PLAIN_SCHEMA {
        assert!(differs_under_weak_rule(scenario).await, "{}", scenario.name);
    }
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
    let running =
        world.run(service().subscribe(Habitual { habits_of: Arc::new(habits_of), pool: world.pool().clone() })).await;
    world.until_count("select count(*) from seen", i64::from(EVENTS) - 3).await;
    let of_others = "select count(*) from seen where found <> 'ShowsAttempt 1'";
    assert_eq!(world.count(of_others).await, 0);
    running.kill();
}
