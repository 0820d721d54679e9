//! Tests which failures of a request count, with a program whose condition the test sets.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::watch;

use super::*;

/// A program that answers nothing while its condition is `None`.
#[derive(Clone)]
struct Program(Arc<watch::Sender<Option<Condition>>>);

impl HealthCheck for Program {
    fn ask(&self) -> BoxFuture<'_, Condition> {
        Box::pin(async { self.0.subscribe().wait_for(Option::is_some).await.unwrap().clone().unwrap() })
    }
}

impl Program {
    fn set(&self, condition: Option<Condition>) {
        self.0.send_replace(condition);
    }
}

async fn working() -> (Program, ProgramHealth) {
    let program = Program(Arc::new(watch::Sender::new(Some(Condition::Works))));
    let health = ProgramHealth::new(program.clone());
    health.examine().await;
    (program, health)
}

async fn post(health: &ProgramHealth, key: u128, request: impl Future<Output = Result<(), Failure>>) -> &'static str {
    match ProgramHealth::guard(Some(health), &[Uuid::from_u128(key)], request).await {
        Ok(()) => "done",
        Err(Failure::Outage(_)) => "outage",
        Err(_) => "attempt",
    }
}

/// Waits on the paused clock, which moves once every task waits.
async fn after(time: Duration) {
    tokio::time::timeout(time, std::future::pending::<()>()).await.unwrap_err();
}

async fn timing_out() -> Result<(), Failure> {
    let timeout = Duration::from_secs(1);
    after(timeout).await;
    Err(TimedOut(timeout).into())
}

#[tokio::test(start_paused = true)]
async fn a_timeout_uses_an_attempt_unless_the_program_hangs_or_cannot_work() {
    for (condition, timed_out, next) in [
        (Some(Condition::Works), "attempt", "done"),
        (Some(Condition::Answers), "attempt", "done"),
        (Some(Condition::Down(String::new())), "attempt", "done"),
        (Some(Condition::Unable(String::new())), "outage", "outage"),
        (None, "outage", "outage"),
    ] {
        let (program, health) = working().await;
        program.set(condition.clone());
        assert_eq!(post(&health, 1, timing_out()).await, timed_out, "{condition:?}");
        assert_eq!(post(&health, 2, async { Ok(()) }).await, next, "{condition:?}");
        assert_eq!(health.needs_restart(), condition.is_none(), "{condition:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_program_does_not_hang() {
    let (program, health) = working().await;
    program.set(None);
    let (condition, _) = tokio::join!(health.examine(), post(&health, 1, async { Ok(()) }));
    assert_eq!(condition, Condition::Answers, "it has answered another request");

    let (condition, ()) = tokio::join!(health.examine(), async {
        after(patience::limit(Duration::from_secs(9))).await;
        program.set(Some(Condition::Works));
    });
    assert_eq!(condition, Condition::Works);
}

#[tokio::test(start_paused = true)]
async fn a_handler_may_block_its_program_until_its_timeout() {
    let (program, health) = working().await;
    let blocking = async {
        program.set(None);
        assert_eq!((health.examine().await, health.needs_restart()), (Condition::Hangs, false));
        Ok(())
    };
    assert_eq!(post(&health, 1, blocking).await, "done");
    assert!(!health.is_suspect(Uuid::from_u128(1)));
}

#[tokio::test(start_paused = true)]
async fn an_event_that_hangs_the_program_again_uses_only_its_own_attempts() {
    let (program, health) = working().await;
    let handle = async |key| {
        if key == 2 {
            program.set(None);
        }
        after(Duration::from_millis(1)).await;
        let hangs = program.0.borrow().is_none();
        if hangs { timing_out().await } else { Ok(()) }
    };
    for (keys, expected) in [
        (&[1, 2, 3][..], &["outage", "outage", "outage"][..]),
        (&[1, 2, 3], &["done", "attempt", "outage"]),
        (&[2], &["attempt"]),
        (&[3], &["done"]),
    ] {
        assert_eq!(join_all(keys.iter().map(|key| post(&health, *key, handle(*key)))).await, expected);
        program.set(Some(Condition::Works));
        health.examine().await;
    }
}
