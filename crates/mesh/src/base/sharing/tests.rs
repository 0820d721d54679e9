use serde::Deserialize;

use super::*;
use crate::base::shared_cases;

#[derive(Deserialize)]
struct Case {
    name: String,
    most: usize,
    calls: Vec<Call>,
}

#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
enum Call {
    Wait { ms: u64 },
    Begin { size: usize },
    Commit { handler_ms: u64, first_ms: Option<u64> },
    Fail,
    Interrupt,
    Start { ready: Vec<usize>, sizes: Vec<usize> },
    Linger { ms: u64 },
    Enough { size: usize },
    Overdue { ms: Option<u64> },
}

impl Call {
    /// The measurements of the transaction that this call ends.
    fn sample(&self, size: usize) -> Option<Sample> {
        match *self {
            Self::Commit { handler_ms, first_ms } => {
                let mut handlers = vec![Duration::from_millis(handler_ms); size];
                handlers[0] = Duration::from_millis(first_ms.unwrap_or(handler_ms));
                Some(Sample { handlers, settled: size })
            }
            Self::Fail => Some(Sample { handlers: vec![Duration::ZERO; size], settled: 0 }),
            _ => None,
        }
    }
}

#[test]
fn batches_have_the_same_sizes_and_waits_as_in_the_libraries() {
    for Case { name, most, calls } in shared_cases::read("sharing-cases.json", "cases") {
        let mut sharing = Sharing::new(most);
        let mut running = Vec::new();
        let mut now = Instant::now();
        for call in calls {
            let after = move |ms| now + Duration::from_millis(ms);
            match call {
                Call::Wait { ms } => now = after(ms),
                Call::Begin { size } => running.push((sharing.began(size, now), size)),
                Call::Commit { .. } | Call::Fail | Call::Interrupt => {
                    let (run, size) = running.pop().unwrap();
                    sharing.ended(run, call.sample(size), now);
                }
                Call::Start { ready, sizes } => {
                    let started: Vec<_> = ready.into_iter().map(|ready| sharing.start(ready, now)).collect();
                    assert_eq!(started, sizes, "{name}");
                }
                Call::Linger { ms } => assert_eq!(sharing.lingers_until(now).unwrap_or(now), after(ms), "{name}"),
                Call::Enough { size } => assert_eq!(sharing.enough(), size, "{name}"),
                Call::Overdue { ms } => assert_eq!(sharing.overdue_at(now), ms.map(after), "{name}"),
            }
        }
    }
}

const fn micros(micros: u64) -> Duration {
    Duration::from_micros(micros)
}

/// Runs one transaction of `size` to its end.
fn transact(sharing: &mut Sharing, size: usize, handler: Duration, overhead: Duration) {
    let now = Instant::now();
    let run = sharing.began(size, now);
    let handlers = vec![handler; size];
    sharing.ended(run, Some(Sample { handlers, settled: size }), now + overhead + handler * count(size));
}

fn fail(sharing: &mut Sharing, size: usize) {
    let now = Instant::now();
    let run = sharing.began(size, now);
    sharing.ended(run, Some(Sample { handlers: vec![Duration::ZERO; size], settled: 0 }), now);
}

/// Handlers of half a millisecond, of which 100 fit in the least budget.
fn quick() -> Sharing {
    let mut sharing = Sharing::new(256);
    transact(&mut sharing, 1, micros(500), micros(5_000));
    sharing
}

#[test]
fn a_large_batch_that_ends_early_limits_the_next_to_what_it_has_settled() {
    let mut sharing = quick();
    let now = Instant::now();
    let run = sharing.began(100, now);
    sharing.ended(run, Some(Sample { handlers: vec![Duration::ZERO; 100], settled: 62 }), now);
    assert_eq!(sharing.size(), 62);
}

#[test]
fn a_machine_that_is_ten_times_slower_has_batches_of_the_same_size() {
    for slowdown in [1, 3, 10] {
        let mut sharing = quick();
        (0..50).for_each(|_| transact(&mut sharing, 20, micros(500) * slowdown, micros(5_000) * slowdown));
        assert!((99..=100).contains(&sharing.size()), "{} at a slowdown of {slowdown}", sharing.size());
    }
}

/// The number of batches among 2,000 transactions beside another one, whose handlers take `alone` or `in_batch`.
fn batches_among_concurrent(alone: Duration, in_batch: Duration) -> usize {
    let mut sharing = Sharing::new(256);
    transact(&mut sharing, 1, alone, micros(5_000));
    sharing.began(1, Instant::now());
    let is_batch = |_: &usize| {
        let size = sharing.size();
        transact(&mut sharing, size, if size == 1 { alone } else { in_batch }, micros(5_000));
        size > 1
    };
    (0..2_000).filter(is_batch).count()
}

#[test]
fn batches_are_tried_again_and_kept_only_if_they_end_the_wait() {
    let waiting = Duration::from_millis(40);
    assert!(batches_among_concurrent(waiting, micros(500)) > 1_500, "the handlers had waited for a hot row");
    assert!((1..40).contains(&batches_among_concurrent(waiting, waiting)), "the handlers wait for I/O");
    assert_eq!(batches_among_concurrent(Duration::from_secs(2), micros(500)), 0, "a trial would delay others too long");
}

#[test]
fn batches_that_always_fail_become_rare() {
    let mut sharing = quick();
    let is_batch = |_: &usize| match sharing.size() {
        1 => {
            transact(&mut sharing, 1, micros(500), micros(5_000));
            false
        }
        size => {
            fail(&mut sharing, size);
            true
        }
    };
    let batches = (0..1_000).filter(is_batch).count();
    assert!((20..50).contains(&batches), "{batches}");
}
