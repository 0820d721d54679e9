use super::*;

const fn micros(micros: u64) -> Duration {
    Duration::from_micros(micros)
}

/// Runs one transaction of `size` to its end.
fn transact(sharing: &mut Sharing, size: usize, handler: Duration, overhead: Duration) {
    let now = Instant::now();
    let (run, handlers) = (sharing.began(size, now), vec![handler; size]);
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
fn quick_handlers_wait_for_the_transaction_in_progress_unless_their_batch_is_full() {
    let (mut sharing, now) = (quick(), Instant::now());
    assert_eq!([0, 1, 2, 500].map(|ready| sharing.start(ready, now)), [0, 1, 2, 100]);
    sharing.began(1, now);
    assert_eq!([1, 99, 100].map(|ready| sharing.start(ready, now)), [0, 0, 100]);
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
fn nothing_waits_for_an_overdue_transaction() {
    let (mut sharing, now) = (quick(), Instant::now());
    sharing.began(10, now);
    let overdue = sharing.overdue_at(now).unwrap();
    assert_eq!(overdue - now, Duration::from_millis(50 + 3 * (5 + 5)));
    assert_eq!([2, 50].map(|ready| sharing.start(ready, overdue)), [1, 50]);
    assert_eq!(sharing.overdue_at(overdue), None);
}

#[test]
fn a_few_unmeasured_handlers_run_alone_and_the_rest_wait_for_their_measurement() {
    let (mut sharing, now) = (Sharing::new(256), Instant::now());
    assert_eq!(sharing.start(500, now), 8, "a first batch is small");
    for _ in 0..SINGLES {
        assert_eq!(sharing.start(1, now), 1);
        sharing.began(1, now);
    }
    assert_eq!(sharing.start(500, now), 0);
}

#[test]
fn a_machine_that_is_ten_times_slower_has_batches_of_the_same_size() {
    for slowdown in [1, 3, 10] {
        let mut sharing = quick();
        (0..50).for_each(|_| transact(&mut sharing, 20, micros(500) * slowdown, micros(5_000) * slowdown));
        assert!((99..=100).contains(&sharing.size()), "{} at a slowdown of {slowdown}", sharing.size());
    }
}

#[test]
fn handlers_that_wait_run_alone_and_all_at_once() {
    let (mut sharing, now) = (quick(), Instant::now());
    transact(&mut sharing, 10, Duration::from_millis(100), micros(5_000));
    (0..20).for_each(|_| _ = sharing.began(1, now));
    assert_eq!(sharing.start(500, now), 1);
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
fn batches_that_fail_beside_each_other_run_one_at_a_time() {
    let (mut sharing, now) = (quick(), Instant::now());
    let other = sharing.began(100, now);
    fail(&mut sharing, 100);
    assert_eq!(sharing.start(500, now), 0);
    sharing.ended(other, None, now);
    assert_eq!(sharing.start(500, now), 100, "their size stays");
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

#[test]
fn the_size_never_exceeds_the_maximum() {
    for most in [1, 2, 3, 16] {
        let mut sharing = Sharing::new(most);
        transact(&mut sharing, 1, Duration::ZERO, micros(5_000));
        assert_eq!(sharing.start(500, Instant::now()), most);
    }
}
