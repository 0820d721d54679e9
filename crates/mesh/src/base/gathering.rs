//! Gathers the requests or deliveries that arrive during a transaction, so that they can share the next one.
//!
//! Each runs in a task of its own. The one that has waited longest leads the next group, and runs it for all its members.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::OptionFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::sharing::{Run, Sample, Sharing};

/// The members that wait, of the type `M`.
#[derive(Debug)]
pub(crate) struct Gathering<M> {
    state: Mutex<State<M>>,
    /// Held by the member that forms the next group.
    lead: tokio::sync::Mutex<()>,
    /// Wakes that member when a transaction has ended, or enough members wait.
    changed: Notify,
}

#[derive(Debug)]
struct State<M> {
    /// By the number of their arrival.
    waiting: BTreeMap<u64, M>,
    arrivals: u64,
    sharing: Sharing,
}

/// A transaction that the next group may have to wait for, until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn<'a, M> {
    gathering: &'a Gathering<M>,
    run: Run,
    sample: Option<Sample>,
}

/// A member's place. Dropping it withdraws the member, unless a group has taken it.
pub(crate) struct Place<'a, M> {
    gathering: &'a Gathering<M>,
    arrival: u64,
}

impl<M> Gathering<M> {
    /// A group has at most `most` members.
    pub(crate) fn new(most: usize) -> Self {
        let state = State { waiting: BTreeMap::new(), arrivals: 0, sharing: Sharing::new(most) };
        Self { state: Mutex::new(state), lead: tokio::sync::Mutex::default(), changed: Notify::new() }
    }

    /// Enters and [leads](Place::lead), for work that needs no slot in the queue of requests.
    pub(crate) async fn join(&self, member: M) -> Option<(Vec<M>, Turn<'_, M>)> {
        let place = self.enter(member);
        let (members, turn, ()) = place.lead(|| ready(()), || false).await?;
        Some((members, turn))
    }

    /// Waits until a group may start.
    async fn until_due(&self) {
        loop {
            let overdue_at = {
                let state = self.state();
                let now = Instant::now();
                if state.sharing.start(state.waiting.len(), now) > 0 {
                    return;
                }
                state.sharing.overdue_at(now)
            };
            tokio::select! {
                () = self.changed.notified() => {}
                Some(()) = OptionFuture::from(overdue_at.map(sleep_until)) => {}
            }
        }
    }

    async fn until_enough_wait(&self) {
        while !self.state().has_enough() {
            self.changed.notified().await;
        }
    }

    pub(crate) fn enter(&self, member: M) -> Place<'_, M> {
        let mut state = self.state();
        state.arrivals += 1;
        let arrival = state.arrivals;
        state.waiting.insert(arrival, member);
        // No other number changes what the leader decides.
        if [state.sharing.enough(), state.sharing.size()].contains(&state.waiting.len()) {
            self.changed.notify_one();
        }
        Place { gathering: self, arrival }
    }

    fn state(&self) -> MutexGuard<'_, State<M>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a, M> Place<'a, M> {
    /// Returns `None` once another member's group has taken this one. Otherwise it returns the group that the caller has to run
    /// now, with its own member first. The group is formed only when `acquire` has provided what it runs on.
    pub(crate) async fn lead<F: Future>(
        &self,
        acquire: impl Fn() -> F,
        is_newest_first: impl Fn() -> bool,
    ) -> Option<(Vec<M>, Turn<'a, M>, F::Output)> {
        let gathering = self.gathering;
        let _lead = gathering.lead.lock().await;
        let lingers_until = {
            let state = gathering.state();
            state.waiting.get(&self.arrival)?;
            state.sharing.lingers_until(Instant::now())
        };
        OptionFuture::from(lingers_until.map(|until| timeout_at(until, gathering.until_enough_wait()))).await;
        loop {
            gathering.until_due().await;
            let acquired = acquire().await;
            let mut state = gathering.state();
            let now = Instant::now();
            if let size @ 1.. = state.sharing.start(state.waiting.len(), now) {
                let members = state.take(self.arrival, size, is_newest_first());
                let turn = Turn { gathering, run: state.sharing.began(size, now), sample: None };
                return Some((members, turn, acquired));
            }
        }
    }

    /// Withdraws the member. Returns false if a group has taken it.
    pub(crate) fn withdraw(&self) -> bool {
        self.gathering.state().waiting.remove(&self.arrival).is_some()
    }
}

impl<M> State<M> {
    fn has_enough(&self) -> bool {
        self.waiting.len() >= self.sharing.enough()
    }

    fn take(&mut self, leader: u64, size: usize, is_newest_first: bool) -> Vec<M> {
        let leader = self.waiting.remove(&leader);
        let others =
            std::iter::from_fn(|| if is_newest_first { self.waiting.pop_last() } else { self.waiting.pop_first() });
        leader.into_iter().chain(others.map(|(_, member)| member)).take(size).collect()
    }
}

impl<M> Turn<'_, M> {
    /// Ends the turn, and lets the size of later groups follow from it.
    pub(crate) fn end_with(mut self, sample: Sample) {
        self.sample = Some(sample);
    }
}

impl<M> Drop for Turn<'_, M> {
    fn drop(&mut self) {
        self.gathering.state().sharing.ended(self.run, self.sample.take(), Instant::now());
        self.gathering.changed.notify_one();
    }
}

impl<M> Drop for Place<'_, M> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    /// A gathering that has measured a quick handler.
    async fn measured(most: usize) -> Gathering<usize> {
        let gathering = Gathering::new(most);
        let (members, turn) = gathering.join(0).await.unwrap();
        assert_eq!(members, [0]);
        turn.end_with(Sample { handlers: vec![Duration::ZERO], settled: 1 });
        gathering
    }

    async fn groups(gathering: &Gathering<usize>, members: impl Iterator<Item = usize>) -> Vec<Vec<usize>> {
        let led = join_all(members.map(|member| async move { Some(gathering.join(member).await?.0) })).await;
        led.into_iter().flatten().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn those_that_arrive_during_a_transaction_share_the_next_as_soon_as_it_has_ended() {
        let gathering = measured(10).await;
        let begun = Instant::now();
        let first = gathering.join(0).await.unwrap();
        let (groups, ()) = tokio::join!(groups(&gathering, 1..=3), async { drop(first) });
        assert_eq!((groups, begun.elapsed()), (vec![vec![1, 2, 3]], Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_transaction_holds_up_no_full_group_and_the_rest_only_until_it_is_overdue() {
        let gathering = measured(10).await;
        let begun = Instant::now();
        let _stuck = gathering.join(0).await.unwrap();
        assert_eq!(groups(&gathering, 1..=10).await, [Vec::from_iter(1..=10)]);
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert_eq!(groups(&gathering, 1..=9).await, [Vec::from_iter(1..=9)]);
        assert_eq!(begun.elapsed(), Duration::from_millis(50));
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_waits_for_its_rest_only_until_64_have_arrived() {
        let gathering = measured(128).await;
        let first = gathering.join(0).await.unwrap();
        tokio::join!(groups(&gathering, 1..=24), async { drop(first) });
        for (size, waited) in [(63, 3), (64, 0)] {
            let begun = Instant::now();
            assert_eq!(groups(&gathering, 0..size).await, [Vec::from_iter(0..size)]);
            assert_eq!(begun.elapsed(), Duration::from_millis(waited));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_can_take_the_newest_members_and_only_the_others_can_withdraw() {
        let gathering = measured(4).await;
        let places: Vec<_> = (1..=6).map(|member| gathering.enter(member)).collect();
        let (members, ..) = places[0].lead(|| ready(()), || true).await.unwrap();
        assert_eq!(members, [1, 6, 5, 4]);
        assert_eq!([places[1].withdraw(), places[5].withdraw()], [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_was_cancelled_is_in_no_group() {
        let gathering = measured(10).await;
        let first = gathering.join(0).await.unwrap();
        assert!(gathering.join(1).now_or_never().is_none());
        drop(first);
        assert_eq!(groups(&gathering, 2..=2).await, [[2]]);
    }
}
