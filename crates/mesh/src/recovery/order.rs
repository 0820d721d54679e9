//! Decides the order in which lost work is redone. No I/O of its own.
//!
//! A lost transaction that published is a *step*, and the stream shows the order of the steps. A missed delivery without events
//! in the stream is *quiet*: it published nothing, or was never handled. It runs when the steps have passed it, in the order of
//! its key, and commits only if it publishes nothing. Stream order is not exactly commit order, so a step that diverges is
//! retried after later ones before it is held.
//!
//! Outside calls that the consumer may still have in flight are slow, and most were never made. They are set aside as *backlog*.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use uuid::Uuid;

use super::RecoveryError;
use super::survey::{Lost, Missed};

/// The maximum number of later steps that may overtake a diverged one, and of chains that may wait at a time.
const DEFERRED_MAX: usize = 256;

/// A stream sequence, and an index among its deliveries. The event itself has index 0.
type Place = (u64, usize);

/// One lost transaction that published.
#[derive(Debug)]
pub(super) struct Step {
    /// The stream sequences of its events, in order.
    pub(super) sequences: Vec<u64>,
    /// None for a request, a timer tick and a redrive.
    pub(super) cause: Option<Missed>,
    /// The keys of its events and its cause.
    keys: Vec<String>,
}

/// The actions that redo steps and deliveries.
pub(super) trait Work: Sync {
    /// Commits a step if it publishes the same events again. The inner error completes the phrase "now it".
    fn repeat(&self, step: &Step) -> impl Future<Output = Result<Result<(), String>, RecoveryError>> + Send;

    /// Commits a delivery if it publishes nothing. Returns whether it is settled.
    fn handle_quietly(&self, missed: &Missed) -> impl Future<Output = Result<bool, RecoveryError>> + Send;

    /// Holds a step for an operator.
    fn hold(&self, step: &Step, now: &str) -> impl Future<Output = Result<(), RecoveryError>> + Send;
}

/// Redoes or holds every step. Returns the remaining deliveries in order; the stream holds no event that they published.
///
/// Unless the backlog is known to be in flight (`is_in_flight`), a step may have depended on it, so it runs before a step is
/// held.
pub(super) async fn redo(
    lost: Vec<Lost>,
    missed: Vec<Missed>,
    is_in_flight: bool,
    work: &impl Work,
) -> Result<Vec<Missed>, RecoveryError> {
    let (steps, quiet) = steps(lost, missed);
    let (backlog, quiet) = set_aside(&steps, quiet);
    let (mut rest, backlog) = if is_in_flight { (backlog, Vec::new()) } else { (Vec::new(), backlog) };
    let mut order = Order::new(&steps, quiet, backlog, work);
    for step in steps {
        order.take(step).await?;
    }
    rest.extend(order.finish().await?);
    rest.sort_by_key(place);
    Ok(rest)
}

/// Splits off the open calls that no step of their key follows, and the later deliveries of their keys.
fn set_aside(steps: &[Step], quiet: Vec<Missed>) -> (Vec<Missed>, Vec<Missed>) {
    let mut last_steps: HashMap<&str, u64> = HashMap::new();
    for step in steps {
        for key in &step.keys {
            let last = last_steps.entry(key).or_default();
            *last = step.place().0.max(*last);
        }
    }
    let mut first_calls: HashMap<String, u64> = HashMap::new();
    quiet.into_iter().partition(|missed| {
        let is_last = last_steps.get(missed.key.as_str()).is_none_or(|last| *last <= missed.sequence);
        if missed.open_call.is_some() && is_last {
            first_calls.entry(missed.key.clone()).or_insert(missed.sequence);
            return true;
        }
        first_calls.get(&missed.key).is_some_and(|call| *call < missed.sequence)
    })
}

/// Groups events by their transaction, and separates their causes from the quiet deliveries.
fn steps(lost: Vec<Lost>, missed: Vec<Missed>) -> (Vec<Step>, Vec<Missed>) {
    let mut causes: HashMap<(Uuid, &str), usize> = HashMap::new();
    for (index, missed) in missed.iter().enumerate().rev() {
        causes.extend(missed.id.map(|id| ((id, missed.subscriber), index)));
    }
    let mut missed: Vec<Option<Missed>> = missed.into_iter().map(Some).collect();
    let (mut steps, mut by_cause) = (Vec::<Step>::new(), HashMap::new());
    for event in lost {
        let index = *by_cause
            .entry((event.causation_id.unwrap_or(event.occurrence), event.emitter.clone()))
            .or_insert(steps.len());
        if index == steps.len() {
            let cause = event.causation_id.and_then(|id| causes.get(&(id, event.emitter.as_str())).copied());
            let cause = cause.and_then(|index| missed[index].take());
            steps.push(Step {
                sequences: Vec::new(),
                keys: cause.iter().map(|cause| cause.key.clone()).collect(),
                cause,
            });
        }
        if event.causation_id.is_none() {
            // The later events of a request name its first as their cause.
            by_cause.insert((event.id, event.emitter), index);
        }
        let step = &mut steps[index];
        step.sequences.push(event.sequence);
        if !step.keys.contains(&event.key) {
            step.keys.push(event.key);
        }
    }
    (steps, missed.into_iter().flatten().collect())
}

fn place(missed: &Missed) -> Place {
    (missed.sequence, missed.turn + 1)
}

impl Step {
    /// The position of the step's first event. Everything that it depended on precedes that.
    fn published_at(&self) -> Place {
        (self.sequences.first().copied().unwrap_or_default(), 0)
    }

    /// The step's position among the deliveries of its key.
    fn place(&self) -> Place {
        self.cause.as_ref().map_or(self.published_at(), place)
    }
}

/// Steps of one key that wait because the first has diverged.
struct Chain {
    steps: VecDeque<Step>,
    now: String,
    /// The number of steps that had been redone when the first was deferred.
    since: usize,
}

struct Order<'a, W> {
    work: &'a W,
    /// Quiet deliveries that are not settled, by key.
    quiet: HashMap<String, VecDeque<Missed>>,
    /// Quiet deliveries that no step has passed yet.
    ahead: VecDeque<(Place, String)>,
    /// Deliveries that are run only when a step would be held otherwise.
    backlog: VecDeque<Missed>,
    reached: Place,
    /// The positions of the steps that are not redone yet, by key.
    open: HashMap<String, BTreeSet<Place>>,
    chains: VecDeque<Chain>,
    held: HashSet<String>,
    repeated: usize,
}

impl<'a, W: Work> Order<'a, W> {
    fn new(steps: &[Step], quiet: Vec<Missed>, backlog: Vec<Missed>, work: &'a W) -> Self {
        let mut open: HashMap<String, BTreeSet<Place>> = HashMap::new();
        for step in steps {
            step.keys.iter().for_each(|key| _ = open.entry(key.clone()).or_default().insert(step.place()));
        }
        let ahead = quiet.iter().map(|missed| (place(missed), missed.key.clone())).collect();
        let mut by_key: HashMap<String, VecDeque<Missed>> = HashMap::new();
        quiet.into_iter().for_each(|missed| by_key.entry(missed.key.clone()).or_default().push_back(missed));
        Self {
            work,
            quiet: by_key,
            ahead,
            backlog: backlog.into(),
            reached: (0, 0),
            open,
            chains: VecDeque::new(),
            held: HashSet::new(),
            repeated: 0,
        }
    }

    async fn take(&mut self, step: Step) -> Result<(), RecoveryError> {
        // A consumer may lag far behind, so only a step's cause shows how far it had got.
        if step.cause.is_some() {
            self.advance(step.place()).await?;
        }
        let shares_key = |other: &Step| other.keys.iter().any(|key| step.keys.contains(key));
        if let Some(chain) = self.chains.iter_mut().rfind(|chain| chain.steps.iter().any(shares_key)) {
            chain.steps.push_back(step);
            return Ok(());
        }
        let repeated = self.repeated;
        let mut chain = Chain { steps: [step].into(), now: String::new(), since: repeated };
        self.run(&mut chain).await?;
        if self.repeated > repeated {
            let now = self.repeated;
            self.retry(|chain| (now - chain.since).is_power_of_two()).await?;
        }
        self.chains.extend(Some(chain).filter(|chain| !chain.steps.is_empty()));
        while self.chains.len() > DEFERRED_MAX
            || self.chains.front().is_some_and(|it| self.repeated - it.since > DEFERRED_MAX)
        {
            self.resolve_oldest().await?;
        }
        Ok(())
    }

    async fn finish(mut self) -> Result<Vec<Missed>, RecoveryError> {
        let mut retried_at = None;
        while !self.chains.is_empty() {
            if retried_at.replace(self.repeated) == Some(self.repeated) {
                self.resolve_oldest().await?;
            } else {
                self.retry(|_| true).await?;
            }
        }
        Ok(self.quiet.into_values().flatten().chain(self.backlog).collect())
    }

    async fn retry(&mut self, is_due: impl Fn(&Chain) -> bool + Send) -> Result<(), RecoveryError> {
        for mut chain in std::mem::take(&mut self.chains) {
            if is_due(&chain) {
                self.run(&mut chain).await?;
            }
            self.chains.extend(Some(chain).filter(|chain| !chain.steps.is_empty()));
        }
        Ok(())
    }

    /// Redoes the steps of a chain until one diverges.
    async fn run(&mut self, chain: &mut Chain) -> Result<(), RecoveryError> {
        while let Some(step) = chain.steps.front() {
            if step.keys.iter().any(|key| self.held.contains(key)) {
                self.hold(step, "waits for an earlier transaction of its key").await?;
            } else {
                self.drain_all(step, step.place()).await?;
                if let Err(now) = self.work.repeat(step).await? {
                    chain.now = now;
                    return Ok(());
                }
                self.repeated += 1;
                step.keys.iter().for_each(|key| _ = self.open.get_mut(key).map(|open| open.remove(&step.place())));
                self.drain_all(step, self.reached).await?;
            }
            chain.steps.pop_front();
        }
        Ok(())
    }

    /// Runs other work that may have preceded the oldest chain's first step, and holds the chain if that does not help.
    async fn resolve_oldest(&mut self) -> Result<(), RecoveryError> {
        let Some(mut chain) = self.chains.pop_front() else { return Ok(()) };
        if let Some(step) = chain.steps.front().filter(|step| step.cause.is_none()) {
            self.advance(step.place()).await?;
        }
        loop {
            self.run(&mut chain).await?;
            let Some(step) = chain.steps.front() else { return Ok(()) };
            if !self.handle_out_of_order(step).await? && !self.handle_backlog(step.published_at()).await? {
                self.hold(step, &chain.now).await?;
                chain.steps.pop_front();
            }
        }
    }

    async fn hold(&mut self, step: &Step, now: &str) -> Result<(), RecoveryError> {
        self.held.extend(step.keys.iter().cloned());
        self.work.hold(step, now).await
    }

    /// Tries quiet deliveries out of order, since a redrive or `within_replica` may reorder the events of a key. Returns true if
    /// one was settled.
    async fn handle_out_of_order(&mut self, step: &Step) -> Result<bool, RecoveryError> {
        for key in &step.keys {
            let Some(quiet) = self.quiet.get_mut(key) else { continue };
            for index in 0..quiet.partition_point(|missed| place(missed) < step.published_at()) {
                if self.work.handle_quietly(&quiet[index]).await? {
                    quiet.remove(index);
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Runs the backlog that precedes `before` as quiet deliveries. Returns true if there was any.
    async fn handle_backlog(&mut self, before: Place) -> Result<bool, RecoveryError> {
        let mut is_any = false;
        while let Some(missed) = self.backlog.pop_front_if(|missed| place(missed) < before) {
            let (key, at) = (missed.key.clone(), place(&missed));
            let quiet = self.quiet.entry(key.clone()).or_default();
            quiet.insert(quiet.partition_point(|other| place(other) < at), missed);
            self.drain(&key, (at.0, at.1 + 1)).await?;
            is_any = true;
        }
        Ok(is_any)
    }

    /// Runs the quiet deliveries before `place`.
    async fn advance(&mut self, place: Place) -> Result<(), RecoveryError> {
        self.reached = self.reached.max(place);
        while let Some((at, key)) = self.ahead.pop_front_if(|(at, _)| *at < place) {
            self.drain(&key, (at.0, at.1 + 1)).await?;
        }
        Ok(())
    }

    async fn drain_all(&mut self, step: &Step, before: Place) -> Result<(), RecoveryError> {
        for key in &step.keys {
            self.drain(key, before).await?;
        }
        Ok(())
    }

    /// Runs a key's quiet deliveries in order, stopping at `before`, at an open step, or at a delivery that would publish.
    async fn drain(&mut self, key: &str, before: Place) -> Result<(), RecoveryError> {
        let before = self.open.get(key).and_then(BTreeSet::first).map_or(before, |open| before.min(*open));
        let Some(quiet) = self.quiet.get_mut(key) else { return Ok(()) };
        while let Some(missed) = quiet.front().filter(|missed| place(missed) < before) {
            if !self.work.handle_quietly(missed).await? {
                break;
            }
            quiet.pop_front();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
