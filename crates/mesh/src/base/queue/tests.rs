use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt;
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, yield_now};

use super::*;
use crate::base::lock_waits::{LockWait, LockWaits};
use crate::base::shared_cases;

const CASES: &str = "queue-cases.json";

#[derive(Deserialize)]
struct Case {
    name: String,
    pool: usize,
    calls: Vec<Step>,
}

#[derive(Deserialize)]
struct Step {
    #[serde(flatten)]
    call: Call,
    #[serde(default)]
    begun: Vec<u32>,
    #[serde(default)]
    refused: Vec<u32>,
}

#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
enum Call {
    Arrive { requests: Vec<u32> },
    Leave { requests: Vec<u32> },
    Finish { requests: Vec<u32> },
    Wait { ms: u64 },
    LockTimeout { operation: String },
    LockLimit { operation: String, ms: u64 },
}

#[derive(Deserialize)]
struct Share {
    pool: usize,
    requests: usize,
}

/// Takes slots for as long as they are free.
fn take_all(queue: &RequestQueue, work: Work, most: usize) -> Vec<Slot> {
    std::iter::from_fn(|| queue.admit(work, pending()).now_or_never()?.ok()).take(most).collect()
}

/// Lets the other tasks run without moving the clock.
async fn settle() {
    for _ in 0..10 {
        yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_shared_cases_hold() {
    for Case { name, pool, calls } in shared_cases::read(CASES, "cases") {
        let queue = RequestQueue::with_wait_max(pool, WAIT_MAX, || 0);
        let lock_waits = LockWaits::default();
        let (sender, mut outcomes) = mpsc::unbounded_channel();
        let mut clients = BTreeMap::<u32, JoinHandle<()>>::new();
        let mut slots = BTreeMap::new();
        for (index, step) in calls.into_iter().enumerate() {
            match step.call {
                Call::Arrive { requests } => {
                    for request in requests {
                        let (queue, sender) = (queue.clone(), sender.clone());
                        let client = async move {
                            sender.send((request, queue.admit(Work::Transaction, pending()).await)).unwrap();
                        };
                        clients.insert(request, tokio::spawn(client));
                        settle().await;
                    }
                }
                Call::Leave { requests } => {
                    for request in requests {
                        clients[&request].abort();
                    }
                }
                Call::Finish { requests } => slots.retain(|request, _| !requests.contains(request)),
                Call::Wait { ms } => sleep(Duration::from_millis(ms)).await,
                Call::LockTimeout { operation } => lock_waits.timed_out(operation.leak()),
                Call::LockLimit { operation, ms } => {
                    let expected = if ms == 100 { LockWait::Brief } else { LockWait::Usual };
                    assert_eq!(lock_waits.of(&operation), expected, "{name}, call {index}");
                }
            }
            settle().await;
            let (mut begun, mut refused) = (Vec::new(), Vec::new());
            while let Ok((request, outcome)) = outcomes.try_recv() {
                match outcome {
                    Ok(slot) => {
                        slots.insert(request, slot);
                        begun.push(request);
                    }
                    Err(Overloaded) => refused.push(request),
                }
            }
            refused.sort_unstable();
            assert_eq!((begun, refused), (step.begun, step.refused), "{name}, call {index}");
        }
    }
}

#[tokio::test]
async fn requests_hold_only_their_share_of_the_pool() {
    for Share { pool, requests } in shared_cases::read(CASES, "shares") {
        assert_eq!(take_all(&RequestQueue::new(pool, || 0), Work::Transaction, pool).len(), requests, "of {pool}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_keep_their_slots_only_while_the_pool_is_busy() {
    static SPARE: AtomicUsize = AtomicUsize::new(7);
    let queue = RequestQueue::new(8, || SPARE.load(Ordering::Relaxed));
    let long_polls = take_all(&queue, Work::Read, 100);
    assert_eq!((long_polls.len(), take_all(&queue, Work::Transaction, 100).len()), (100, 7));

    SPARE.store(0, Ordering::Relaxed);
    let reads = take_all(&queue, Work::Read, 100);
    assert_eq!(reads.len(), 7, "the long polls no longer count");
    SPARE.store(1, Ordering::Relaxed);
    let since = Instant::now();
    assert!(queue.admit(Work::Read, pending()).await.is_ok());
    assert_eq!(since.elapsed(), BUSY_FOR);
}
