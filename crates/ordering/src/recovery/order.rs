//! Commits the steps in their order, and the quiet deliveries between them.
//!
//! A quiet delivery runs when the steps have passed it, in the order of its key, and commits only if it publishes nothing. A step
//! that diverges is retried after later ones, and then after each quiet delivery that may have preceded it, before it is held.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use uuid::Uuid;

use super::Work;
use super::lost::{Handler, Missed, Place, Standing};
use super::plan::{Quiet, Wait};
use super::steps::LostStep;

/// The maximum number of later steps that may overtake a diverged one, and of diverged steps that may wait at a time.
const DEFERRED_MAX: usize = 256;

/// Redoes or holds every step, and returns the deliveries that are not settled. `calls` run only for a step that diverges.
pub(super) async fn run<W: Work>(
    steps: &[LostStep],
    quiet: Vec<Quiet>,
    calls: Vec<Missed>,
    work: &W,
) -> Result<Vec<Missed>, W::Error> {
    let mut order = Order::new(steps, quiet, calls, work);
    for index in 0..steps.len() {
        order.take(index).await?;
    }
    order.finish().await
}

/// A step that waits to be tried again. The later steps of its keys wait with it.
struct Diverged {
    step: usize,
    now: String,
    /// The number of steps that had been redone when it was deferred.
    since: usize,
}

/// The quiet deliveries that may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    /// Those that had probably committed by now.
    Likely,
    /// Also those that may have been waiting for a retry.
    Doubted,
    /// Also those that the database has parked.
    Parked,
    /// Also those of a paused subscriber, because a step had waited for them.
    Paused,
}

struct Order<'a, W> {
    work: &'a W,
    steps: &'a [LostStep],
    /// Quiet deliveries that are not settled, by key.
    quiet: HashMap<String, VecDeque<Quiet>>,
    /// Quiet deliveries that no step has passed yet.
    ahead: VecDeque<(Place, String)>,
    /// Quiet deliveries that have not been tried for a diverged step yet.
    spare: BTreeMap<Place, Spare>,
    /// The keys of the quiet deliveries that wait for a step.
    waiting: HashMap<usize, Vec<String>>,
    calls: VecDeque<Missed>,
    reached: Place,
    /// The number of steps that have had their turn.
    taken: usize,
    /// The steps that are neither redone nor held, by key.
    turns: HashMap<&'a str, VecDeque<usize>>,
    /// The steps that are not redone, by key, with their positions.
    open: HashMap<&'a str, BTreeSet<(Place, usize)>>,
    redone: HashSet<usize>,
    diverged: VecDeque<Diverged>,
    held: HashSet<&'a str>,
}

struct Spare {
    key: String,
    flow: Option<Uuid>,
    is_parked: bool,
}

impl<'a, W: Work> Order<'a, W> {
    fn new(steps: &'a [LostStep], quiet: Vec<Quiet>, calls: Vec<Missed>, work: &'a W) -> Self {
        let mut order = Self {
            work,
            steps,
            quiet: HashMap::new(),
            ahead: VecDeque::new(),
            spare: BTreeMap::new(),
            waiting: HashMap::new(),
            calls: calls.into(),
            reached: Place::default(),
            taken: 0,
            turns: HashMap::new(),
            open: HashMap::new(),
            redone: HashSet::new(),
            diverged: VecDeque::new(),
            held: HashSet::new(),
        };
        for (index, step) in steps.iter().enumerate() {
            for key in &step.keys {
                order.turns.entry(key).or_default().push_back(index);
                order.open.entry(key).or_default().insert((step.place(), index));
            }
        }
        for quiet in quiet {
            let at = quiet.missed.place();
            let key = &quiet.missed.key;
            let is_parked = quiet.missed.letter().is_some();
            if !is_parked {
                order.ahead.push_back((at, key.clone()));
            }
            order.spare.insert(at, Spare { key: key.clone(), flow: quiet.missed.flow, is_parked });
            if let Wait::Doubted(step) | Wait::Behind(step) = quiet.wait {
                order.waiting.entry(step).or_default().push(key.clone());
            }
            order.keep(quiet);
        }
        order
    }

    async fn take(&mut self, index: usize) -> Result<(), W::Error> {
        let step = &self.steps[index];
        // A consumer may lag far behind, so only a step's cause shows how far it had got.
        if step.cause.is_some() && !step.sequences.is_empty() {
            self.advance(step.place()).await?;
        }
        self.taken = index + 1;
        let before = self.redone.len();
        self.run([index].into()).await?;
        let now = self.redone.len();
        if now > before {
            self.retry(|since| (before + 1..=now).any(|count| count.saturating_sub(since).is_power_of_two())).await?;
        }
        while self.diverged.len() > DEFERRED_MAX
            || self.diverged.front().is_some_and(|it| self.redone.len() - it.since > DEFERRED_MAX)
        {
            self.resolve_oldest().await?;
        }
        Ok(())
    }

    async fn finish(mut self) -> Result<Vec<Missed>, W::Error> {
        let mut retried_at = None;
        while !self.diverged.is_empty() {
            if retried_at.replace(self.redone.len()) == Some(self.redone.len()) {
                self.resolve_oldest().await?;
            } else {
                self.retry(|_| true).await?;
            }
        }
        Ok(self.quiet.into_values().flatten().map(|quiet| quiet.missed).chain(self.calls).collect())
    }

    async fn retry(&mut self, is_due: impl Fn(usize) -> bool + Send) -> Result<(), W::Error> {
        let mut freed = BTreeSet::new();
        for mut diverged in std::mem::take(&mut self.diverged) {
            if is_due(diverged.since) {
                let Err(now) = self.attempt(diverged.step).await? else {
                    freed.extend(self.pass_turn(diverged.step));
                    continue;
                };
                diverged.now = now;
            }
            self.diverged.push_back(diverged);
        }
        self.run(freed).await
    }

    /// Tries those of the steps whose turn it is on all their keys, and then the steps that have waited for them.
    async fn run(&mut self, mut steps: BTreeSet<usize>) -> Result<(), W::Error> {
        while let Some(index) = steps.pop_first() {
            let is_next = |key: &String| self.turns.get(key.as_str()).and_then(VecDeque::front) == Some(&index);
            if index >= self.taken || !self.steps[index].keys.iter().all(is_next) {
                continue;
            }
            let mut outcome = self.attempt(index).await?;
            while outcome.is_err() && self.handle_named(index).await? {
                outcome = self.attempt(index).await?;
            }
            match outcome {
                Ok(()) => steps.extend(self.pass_turn(index)),
                Err(now) => self.diverged.push_back(Diverged { step: index, now, since: self.redone.len() }),
            }
        }
        Ok(())
    }

    /// Returns the steps that are next on the keys of one that is finished.
    fn pass_turn(&mut self, index: usize) -> Vec<usize> {
        let next = self.steps[index].keys.iter().filter_map(|key| {
            let turns = self.turns.get_mut(key.as_str())?;
            turns.pop_front();
            turns.front().copied()
        });
        next.collect()
    }

    /// Redoes a step, or holds it if its key is held. The inner error says how it has diverged.
    async fn attempt(&mut self, index: usize) -> Result<Result<(), String>, W::Error> {
        let step = &self.steps[index];
        if step.keys.iter().any(|key| self.held.contains(key.as_str())) {
            return self.hold(index, "waits for an earlier transaction of its key").await.map(Ok);
        }
        let mut is_bound = false;
        if let Some(cause) = &step.cause {
            is_bound = self.clear_lane(cause).await?;
            self.drain(&cause.key, step.place(), Reach::Likely, None).await?;
        }
        for key in step.keys.iter().skip(usize::from(step.cause.is_some())) {
            self.drain(key, step.place(), Reach::Doubted, None).await?;
        }
        match step.cause.as_ref().filter(|_| step.sequences.is_empty()) {
            Some(missed) if !is_bound && self.work.handle_quietly(missed).await? => {}
            Some(missed) => self.keep(Quiet { missed: missed.clone(), wait: Wait::Behind(usize::MAX) }),
            None => {
                if let Err(now) = self.work.repeat(step).await? {
                    return Ok(Err(now));
                }
            }
        }
        self.redone.insert(index);
        for key in &step.keys {
            self.open.get_mut(key.as_str()).map(|open| open.remove(&(step.place(), index)));
        }
        for key in step.keys.iter().chain(&self.waiting.remove(&index).unwrap_or_default()) {
            self.drain(key, self.reached, Reach::Likely, None).await?;
        }
        Ok(Ok(()))
    }

    /// Runs other work that may have preceded the oldest diverged step, and holds the step if that does not help.
    async fn resolve_oldest(&mut self) -> Result<(), W::Error> {
        let Some(Diverged { step: index, .. }) = self.diverged.pop_front() else { return Ok(()) };
        let step = &self.steps[index];
        if step.cause.is_none() {
            self.advance(step.place()).await?;
        }
        while let Err(now) = self.attempt(index).await? {
            if !self.handle_named(index).await?
                && !self.handle_spare(index).await?
                && !self.handle_out_of_order(step).await?
                && !self.handle_calls(step.published_at).await?
            {
                self.hold(index, &now).await?;
                break;
            }
        }
        let next = self.pass_turn(index);
        self.run(next.into_iter().collect()).await
    }

    async fn hold(&mut self, index: usize, now: &str) -> Result<(), W::Error> {
        let step = &self.steps[index];
        if let Some(missed) = step.cause.as_ref().filter(|_| step.sequences.is_empty()) {
            // The later steps of its saga state were rehearsed with it.
            self.held.extend(step.keys.iter().skip(1).map(String::as_str));
            self.keep(Quiet { missed: missed.clone(), wait: Wait::Behind(usize::MAX) });
            return Ok(());
        }
        self.held.extend(step.keys.iter().map(String::as_str));
        self.work.hold(step, now).await
    }

    /// Runs the deliveries of the keys on which a step publishes, up to its first event. Returns true if one was settled.
    async fn handle_named(&mut self, index: usize) -> Result<bool, W::Error> {
        let step = &self.steps[index];
        for key in step.keys.iter().skip(usize::from(step.cause.is_some())) {
            if self.drain(key, step.published_at, Reach::Parked, Some(index)).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Runs a delivery of any key that had arrived before a step's first event, those of its flow first. A consumer handles many
    /// keys at a time, so such a delivery may have committed before an earlier one. Returns true if one was settled.
    async fn handle_spare(&mut self, index: usize) -> Result<bool, W::Error> {
        let step = &self.steps[index];
        let flow = step.cause.as_ref().and_then(|cause| cause.flow);
        for reach in [Reach::Parked, Reach::Doubted] {
            let is_wanted = |spare: &Spare| match reach {
                Reach::Parked => flow.is_some() && spare.flow == flow,
                _ => !spare.is_parked,
            };
            let mut from = Place::default();
            while let Some(at) =
                self.spare.range(from..step.published_at).find(|(_, spare)| is_wanted(spare)).map(|(at, _)| *at)
            {
                from = at;
                let Some(Spare { key, .. }) = self.spare.remove(&at) else { break };
                let passing = step.cause.as_ref().is_none_or(|cause| cause.key != key).then_some(index);
                if self.drain(&key, at.next(), reach, passing).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Tries quiet deliveries out of order, since a redrive or `within_replica` may reorder the events of a key. Returns true if
    /// one was settled.
    async fn handle_out_of_order(&mut self, step: &LostStep) -> Result<bool, W::Error> {
        for key in &step.keys {
            let Some(lane) = self.quiet.get_mut(key) else { continue };
            for position in 0..lane.partition_point(|quiet| quiet.missed.place() < step.published_at) {
                let quiet = &lane[position];
                // In a service that keeps its keys' order, nothing overtakes a step, not even one that will be held.
                let is_bound = step.cause.as_ref().is_some_and(|it| it.keeps_key_order && it.binds(&quiet.missed));
                if !is_bound
                    && may_run(quiet, Reach::Doubted, &self.redone)
                    && self.work.handle_quietly(&quiet.missed).await?
                {
                    lane.remove(position);
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Runs the calls that precede `before` as quiet deliveries. Returns true if there was any.
    async fn handle_calls(&mut self, before: Place) -> Result<bool, W::Error> {
        let mut is_any = false;
        while let Some(missed) = self.calls.pop_front_if(|missed| missed.place() < before) {
            let key = missed.key.clone();
            let at = missed.place();
            self.keep(Quiet { missed, wait: Wait::None });
            self.drain(&key, at.next(), Reach::Doubted, None).await?;
            is_any = true;
        }
        Ok(is_any)
    }

    fn keep(&mut self, quiet: Quiet) {
        let lane = self.quiet.entry(quiet.missed.key.clone()).or_default();
        lane.insert(lane.partition_point(|other| other.missed.place() < quiet.missed.place()), quiet);
    }

    /// Runs the quiet deliveries before `place`.
    async fn advance(&mut self, place: Place) -> Result<(), W::Error> {
        self.reached = self.reached.max(place);
        while let Some((at, key)) = self.ahead.pop_front_if(|(at, _)| *at < place) {
            self.drain(&key, at.next(), Reach::Likely, None).await?;
        }
        Ok(())
    }

    /// Runs a key's quiet deliveries in order, up to `before` or to an open step other than `passing`. One that is not settled
    /// stops those that it precedes. Returns true if one was settled.
    async fn drain(
        &mut self,
        key: &str,
        before: Place,
        reach: Reach,
        passing: Option<usize>,
    ) -> Result<bool, W::Error> {
        let open = self.open.get(key).and_then(|open| open.iter().find(|(_, step)| Some(*step) != passing));
        // The deliveries of one event run in their turns, but do not wait for each other.
        let barrier = open.map(|&(at, _)| {
            let passes_siblings = reach > Reach::Likely && at.index > 0;
            if passes_siblings { Place { index: usize::MAX, ..at } } else { at }
        });
        let before = barrier.map_or(before, |barrier| before.min(barrier));
        let Some(lane) = self.quiet.get_mut(key) else { return Ok(false) };
        let mut position = 0;
        let mut unsettled = Vec::<usize>::new();
        let mut is_any = false;
        while let Some(quiet) = lane.get(position).filter(|quiet| quiet.missed.place() < before) {
            let obstacle = unsettled.iter().copied().find(|earlier| lane[*earlier].missed.precedes(&quiet.missed));
            match obstacle {
                Some(earlier) if lane[earlier].missed.letter().is_none() => break,
                Some(_) => {}
                None if may_run(quiet, reach, &self.redone) && self.work.handle_quietly(&quiet.missed).await? => {
                    lane.remove(position);
                    is_any = true;
                    continue;
                }
                None => unsettled.push(position),
            }
            position += 1;
        }
        Ok(is_any)
    }

    /// Runs the deliveries that a step's cause had waited for. Each had committed or had been parked by then, so one that is not
    /// settled now holds back only those that it binds. Returns true if one binds the cause.
    async fn clear_lane(&mut self, cause: &Missed) -> Result<bool, W::Error> {
        let steps = self.steps;
        let open = self.open.get(cause.key.as_str());
        let passed = open.into_iter().flat_map(|open| open.range(..(Place::of_event(cause.sequence), 0)));
        let mut passed: Vec<Missed> =
            passed.filter_map(|(_, step)| steps[*step].cause.clone()).filter(|it| it.key == cause.key).collect();
        for missed in &mut passed {
            release(self.work, missed).await?;
        }
        let Some(lane) = self.quiet.get_mut(&cause.key) else { return Ok(false) };
        let mut position = 0;
        while let Some(quiet) = lane.get_mut(position).filter(|quiet| quiet.missed.sequence < cause.sequence) {
            let is_bound = passed.iter().any(|earlier| earlier.binds(&quiet.missed));
            let is_due = !is_bound && quiet.missed.precedes(cause) && may_run(quiet, Reach::Paused, &self.redone);
            if is_due && self.work.handle_quietly(&quiet.missed).await? {
                lane.remove(position);
                continue;
            }
            release(self.work, &mut quiet.missed).await?;
            if !is_bound {
                passed.push(quiet.missed.clone());
            }
            position += 1;
        }
        Ok(lane.iter().take(position).any(|quiet| quiet.missed.binds(cause)))
    }
}

fn may_run(Quiet { missed, wait }: &Quiet, reach: Reach, redone: &HashSet<usize>) -> bool {
    let is_free = match wait {
        Wait::None => true,
        Wait::Doubted(step) => reach >= Reach::Doubted || redone.contains(step),
        Wait::Behind(step) => redone.contains(step),
    };
    let needed = match missed.standing {
        Standing::Open | Standing::Acknowledged => Reach::Likely,
        Standing::Parked { is_paused: false, .. } => Reach::Parked,
        Standing::Parked { is_paused: true, .. } | Standing::Dead { .. } => Reach::Paused,
    };
    is_free && reach >= needed && missed.handler != Handler::Absent
}

/// Lets a step pass a parked delivery that holds its key.
async fn release<W: Work>(work: &W, missed: &mut Missed) -> Result<(), W::Error> {
    if let Standing::Parked { letter, holds_key: holds_key @ true, .. } = &mut missed.standing {
        work.release(*letter).await?;
        *holds_key = false;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
