//! A handler can ask for a retry after a given time, which uses no attempt.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::fixtures::fault::effects;
use crate::probe::{Act, AnswerOpened, opened, service};
use crate::world::World;

/// The policy has one attempt, and a back-off far below the requested delay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_retry_waits_its_time_uses_no_attempt_and_keeps_order() {
    const DELAY: Duration = Duration::from_millis(1_700);
    let world = World::start().await;
    let runs = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&runs);
    let subscriber = AnswerOpened::script(move |received| {
        let mut runs = noted.lock().unwrap();
        runs.push(Instant::now());
        if received.event.n == 1 && runs.len() < 3 { Act::RetryAfter(DELAY) } else { Act::Answer }
    });
    let subscriber = subscriber.policy(|policy| policy.attempts_max = 1);
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(&[opened(1, 1), opened(1, 2)]).await.unwrap();

    world.until_count("select count(*) from effect", 2).await;
    assert_eq!(effects(&world, 1).await, [1, 2]);
    assert_eq!(subscriber.runs(), [(1, 1), (1, 1), (1, 1), (2, 1)]);
    let runs = runs.lock().unwrap().clone();
    assert!(runs[2] - runs[1] >= DELAY, "{runs:?}");
    running.stop().await.unwrap();
}
