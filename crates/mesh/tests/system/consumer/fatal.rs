//! One event among many crashes the whole process, as when its handler runs out of stack or memory.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use sagamesh::config::RelayMode;
use sagamesh::testing::Running;
use sagamesh_testkit::{ChildProcess, Program, wait};
use uuid::Uuid;

use crate::expiry::expire_ack_wait;
use crate::probe::{Act, AnswerOpened, Opened, service};
use crate::world::{PATIENCE, World, config};

/// The variables that pass the servers' addresses to the child process.
const DATABASE: &str = "DATABASE_OF_THE_CHILD";
const NATS: &str = "NATS_OF_THE_CHILD";

const GOOD: u32 = 200;
/// The number of the event that crashes the process. Half of the others come before it.
const FATAL: u32 = 100;
const ATTEMPTS: u32 = 3;
const SIGABRT: i32 = 6;

/// Runs itself again as the service's process, because the crash must kill a real process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fatal_event_crashes_once_per_attempt_and_all_others_are_handled() {
    if let (Ok(database), Ok(nats)) = (std::env::var(DATABASE), std::env::var(NATS)) {
        return serve(&database, &nats).await;
    }
    let world = World::start().await;
    let publishing = world.run(service()).await;
    let events: Vec<Opened> = (0..=GOOD).map(|n| Opened { id: Uuid::from_u128(u128::from(n) + 1), n }).collect();
    publishing.publish(&events).await.unwrap();
    world.until_published().await;
    publishing.stop().await.unwrap();

    let mut deaths = 0;
    while let Some(status) = end_of_a_process(&world).await {
        assert_eq!(status.signal(), Some(SIGABRT), "{status}");
        deaths += 1;
        assert!(deaths <= ATTEMPTS, "it is tried for ever");
        expire_ack_wait(&world.jetstream().await).await;
    }
    assert_eq!(deaths, ATTEMPTS);
    assert_eq!(world.count("select count(distinct n) from effect where n <> 100").await, i64::from(GOOD));
    let letters: Vec<(String, String, Vec<u8>)> =
        sqlx::query_as("select state, reason, payload from mesh.dead_letter").fetch_all(world.pool()).await.unwrap();
    let body = envelope::encode(&events[FATAL as usize]).unwrap();
    assert_eq!(letters, [("dead".to_owned(), "attempts_exhausted".to_owned(), body)]);
}

/// Handles events until one of them crashes the process, or the test kills it.
async fn serve(database_url: &str, nats_url: &str) {
    let subscriber = AnswerOpened::script(|received| {
        if received.event.n == FATAL {
            std::process::abort();
        }
        Act::Answer
    });
    let subscriber = subscriber.policy(|policy| policy.attempts_max = ATTEMPTS);
    let mut config = config(database_url, nats_url);
    // Publishing the answers would only add messages to consume.
    config.relay = RelayMode::Off;
    let _running = Running::start(service().subscribe(subscriber), config).await.unwrap();
    std::future::pending::<()>().await;
}

/// Starts the service. Returns its exit status, or `None` if every event is handled or dead-lettered first.
async fn end_of_a_process(world: &World) -> Option<ExitStatus> {
    let this = "consumer::fatal::\
                a_fatal_event_crashes_once_per_attempt_and_all_others_are_handled";
    let program = Program::new("probe", std::env::current_exe().unwrap())
        .args(["--exact", this, "--nocapture"])
        .env(DATABASE, &world.database_url)
        .env(NATS, world.nats.url());
    let process = ChildProcess::spawn(program).unwrap();
    let settled = "select (select count(*) from effect) + (select count(*) from mesh.dead_letter)";
    wait::until("the end of a process, or of its work", PATIENCE, || async {
        if let Some(status) = process.exit_status() {
            return Ok(Some(status));
        }
        match world.count(settled).await {
            count if count == i64::from(GOOD) + 1 => Ok(None),
            count => Err(format!("{count} events are settled; {}", process.log_tail(5))),
        }
    })
    .await
    .unwrap()
}
