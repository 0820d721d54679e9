//! Finds an order of one saga state's deliveries in which its steps publish what the stream holds. Nothing is committed.
//!
//! The steps are fitted one after the other. The first guess for each is that the consumer went through the stream in order. If
//! the events differ, the search changes the guess in one way at a time, and goes on from the one with the fewest differences.
//!
//! # Example
//!
//! An order waits for three parts. The stream holds the answers A, B and C, and then a cancellation. The answers are *quiet*,
//! because they published nothing. The cancellation is a *step*: it published an undo for A and one for C, under the order's key.
//!
//! | guess | undoes | differences |
//! |---|---|---|
//! | A, B, C, cancellation | A, B, C | 1 |
//! | cancellation | nothing | 2 |
//! | A, B, cancellation | A, B | 2 |
//! | A, C, cancellation | A, C | 0 |
//!
//! So B had not been counted yet, perhaps because it waited for a retry. The result is one slot, in which A and C precede the step.

use std::collections::{BTreeSet, HashSet, VecDeque};

use super::Work;
use super::lost::Missed;
use super::steps::LostStep;

/// How many fitted steps the search for the next one may still change, and how many later ones may take its turn.
const WINDOW: usize = 8;

/// How many guesses are rehearsed for a step however little is left of the budget.
const GUESSES_MIN: usize = 3;

/// How many guesses in a row may bring no progress, besides four for each quiet delivery.
const GUESSES_IN_VAIN: usize = 128;

/// A quiet delivery of the state. The numbers are indices of steps, of any state.
pub(super) struct Candidate<'a> {
    pub(super) missed: &'a Missed,
    /// The first step that it can precede, if its key was handled in order.
    pub(super) earliest: usize,
    /// The step that it probably preceded.
    pub(super) due: usize,
    /// The first step that waited for it, if its key was handled in order.
    pub(super) latest: usize,
    /// Whether it may have been waiting for another quiet delivery of its key, of which no rehearsal tells.
    pub(super) is_shadowed: bool,
}

/// A step, and the candidates that run just before it, in stream order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Slot {
    pub(super) quiet: Vec<usize>,
    pub(super) step: usize,
}

/// The order that a guess has to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Each key was handled in order, by all subscribers. This is tried first.
    Lanes,
    /// A delivery was parked, so that other subscribers may have passed it.
    Parked,
    /// Besides, an earlier step may have published more than the stream has. This is the last resort.
    CutShort,
}

impl Rule {
    fn orders(self, earlier: &Missed, later: &Missed) -> bool {
        if self == Self::Lanes { earlier.precedes(later) } else { earlier.binds(later) }
    }
}

/// A change of a guess.
#[derive(Debug, Clone, Copy)]
enum Change {
    /// Every delivery that had arrived precedes the step, as when it completes a join. The shadowed ones may be left out.
    All { is_shadowed: bool },
    /// Only those precede it on whose keys it publishes, as when it undoes their parts.
    Named,
    /// A candidate goes to this slot, or after all of them.
    Move(usize, Option<usize>),
    /// The step changes places with the one before it.
    Swap,
}

/// A slot as it was rehearsed.
#[derive(Clone)]
struct Fitted<State> {
    slot: Slot,
    left: State,
    repeats: bool,
    differences: usize,
}

/// A guess that was rehearsed, from which the search can go on.
struct Tried {
    guess: Vec<Slot>,
    /// How far the step's events were from those in the stream.
    differences: usize,
    /// The changes that have not been applied to the guess yet.
    changes: VecDeque<Change>,
}

pub(super) struct Search<'a, W: Work> {
    work: &'a W,
    steps: &'a [LostStep],
    candidates: &'a [Candidate<'a>],
    /// The state's steps that are not fitted yet.
    upcoming: VecDeque<usize>,
    /// The candidates that are not in `settled`.
    pool: Vec<usize>,
    /// The slots that have left the window, and the state after them.
    settled: Vec<Slot>,
    base: Option<W::State>,
    window: Vec<Fitted<W::State>>,
    rehearsals: usize,
}

impl<'a, W: Work> Search<'a, W> {
    pub(super) fn new(work: &'a W, steps: &'a [LostStep], own: &[usize], candidates: &'a [Candidate<'a>]) -> Self {
        let upcoming = own.iter().copied().collect();
        let pool = (0..candidates.len()).collect();
        let settled = Vec::new();
        let window = Vec::new();
        Self { work, steps, candidates, upcoming, pool, settled, base: None, window, rehearsals: 0 }
    }

    /// Returns the slots of the steps that fit, in order. A search that finds nothing is paid from `budget`.
    pub(super) async fn run(mut self, budget: &mut usize) -> Result<Vec<Slot>, W::Error> {
        while self.fit_next(budget).await? {
            if self.window.len() > WINDOW {
                let Fitted { slot, left, .. } = self.window.remove(0);
                self.pool.retain(|candidate| slot.quiet.binary_search(candidate).is_err());
                self.settled.push(slot);
                self.base = Some(left);
            }
        }
        self.settled.extend(self.window.into_iter().map(|fitted| fitted.slot));
        Ok(self.settled)
    }

    /// Fits the next step, or else a later one that may have committed before it.
    async fn fit_next(&mut self, budget: &mut usize) -> Result<bool, W::Error> {
        for position in 0..self.upcoming.len().min(WINDOW) {
            let step = self.upcoming[position];
            if !self.upcoming.iter().take(position).all(|earlier| self.may_swap(*earlier, step)) {
                continue;
            }
            let before = self.rehearsals;
            let mut best = None;
            let limit = before + *budget / 2;
            let is_exact = self.search(step, Rule::Lanes, limit, &mut best).await?
                || self.search(step, Rule::Parked, limit, &mut best).await?
                || best.is_none() && self.search(step, Rule::CutShort, limit, &mut best).await?;
            if !is_exact {
                *budget = budget.saturating_sub(self.rehearsals - before);
            }
            if let Some((_, window)) = best {
                self.upcoming.remove(position);
                self.window = window;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a guess yields exactly the step's events. `best` gets the closest one with which the step repeats.
    async fn search(
        &mut self,
        step: usize,
        rule: Rule,
        limit: usize,
        best: &mut Option<(usize, Vec<Fitted<W::State>>)>,
    ) -> Result<bool, W::Error> {
        let patience = GUESSES_IN_VAIN + 4 * self.arrived(step).len();
        let mut seen = HashSet::new();
        let mut fewest = usize::MAX;
        let mut in_vain = 0;
        let mut tried = Vec::new();
        let mut next = Some(self.first_guess(step, rule));
        while let Some(guess) = next {
            let is_first = seen.is_empty();
            seen.insert(guess.clone());
            let run = self.rehearse(&guess, step, rule).await?;
            let outcome = run.iter().flatten().find(|fitted| fitted.slot.step == step);
            let (repeats, differences) = outcome.map_or((false, usize::MAX), |it| (it.repeats, it.differences));
            if run.is_some() || is_first {
                let guess = run.as_ref().map_or(guess, |run| run.iter().map(|fitted| fitted.slot.clone()).collect());
                let changes = self.changes(&guess, step);
                tried.push(Tried { guess, differences, changes });
            }
            if repeats && best.as_ref().is_none_or(|(least, _)| differences < *least) {
                *best = run.map(|run| (differences, run));
            }
            if repeats && differences == 0 {
                return Ok(true);
            }
            in_vain = if differences < fewest { 0 } else { in_vain + 1 };
            fewest = fewest.min(differences);
            let may_go_on = in_vain < patience && (self.rehearsals < limit || seen.len() < GUESSES_MIN);
            next = if may_go_on { self.next_guess(&mut tried, &seen, step, rule) } else { None };
        }
        Ok(false)
    }

    fn first_guess(&self, step: usize, rule: Rule) -> Vec<Slot> {
        let mut guess: Vec<Slot> = self.window.iter().map(|fitted| fitted.slot.clone()).collect();
        // A delivery that an earlier step did not fit with is not tried again with each later one.
        let since = guess.iter().map(|slot| slot.step + 1).max().unwrap_or_default();
        let is_due = |candidate: &usize| {
            let Candidate { due, latest, .. } = &self.candidates[*candidate];
            (since..=step).contains(due) || (since..=step).contains(latest) || self.is_awaited(*candidate, step, rule)
        };
        let quiet = self.arrived(step).iter().copied().filter(|it| slot_of(&guess, *it).is_none()).filter(is_due);
        guess.push(Slot { quiet: quiet.collect(), step });
        guess
    }

    /// The changes of a guess, the likeliest first.
    fn changes(&self, guess: &[Slot], step: usize) -> VecDeque<Change> {
        let arrived = self.arrived(step);
        let own = guess.iter().position(|slot| slot.step == step);
        let (placed, unplaced): (Vec<usize>, Vec<usize>) =
            arrived.iter().partition(|candidate| slot_of(guess, **candidate).is_some());
        let mut changes =
            VecDeque::from([Change::Named, Change::All { is_shadowed: false }, Change::All { is_shadowed: true }]);
        changes.extend(placed.iter().rev().map(|candidate| Change::Move(*candidate, None)));
        changes.extend(unplaced.iter().map(|candidate| Change::Move(*candidate, own)));
        changes.push_back(Change::Swap);
        for slot in (0..guess.len()).rev() {
            changes.extend(arrived.iter().map(|candidate| Change::Move(*candidate, Some(slot))));
        }
        changes
    }

    /// Applies the next change to the closest guess that has one left.
    fn next_guess(&self, tried: &mut [Tried], seen: &HashSet<Vec<Slot>>, step: usize, rule: Rule) -> Option<Vec<Slot>> {
        loop {
            let open = tried.iter_mut().filter(|it| !it.changes.is_empty());
            let Tried { guess, changes, .. } = open.min_by_key(|it| it.differences)?;
            while let Some(change) = changes.pop_front() {
                let changed = self.apply(change, guess, step, rule);
                if changed != *guess && !seen.contains(&changed) {
                    return Some(changed);
                }
            }
        }
    }

    fn apply(&self, change: Change, guess: &[Slot], step: usize, rule: Rule) -> Vec<Slot> {
        let own = guess.iter().position(|slot| slot.step == step).unwrap_or_default();
        let mut guess = guess.to_vec();
        let missed = |candidate: usize| self.candidates[candidate].missed;
        match change {
            Change::All { .. } | Change::Named => {
                for &candidate in self.arrived(step) {
                    let is_wanted = match change {
                        _ if missed(candidate).is_dead() => false,
                        Change::All { is_shadowed } => is_shadowed || !self.candidates[candidate].is_shadowed,
                        _ => self.steps[step].event_keys.contains(&missed(candidate).key),
                    };
                    if slot_of(&guess, candidate).is_none_or(|slot| slot == own) {
                        self.put(&mut guess, candidate, is_wanted.then_some(own), rule);
                    }
                }
            }
            Change::Move(candidate, to) => {
                self.put(&mut guess, candidate, to, rule);
                // The earlier deliveries of its key come along.
                for &earlier in self.pool.iter().take_while(|earlier| **earlier < candidate) {
                    let is_late = to.is_some_and(|to| slot_of(&guess, earlier).is_none_or(|slot| slot > to));
                    if is_late && !missed(earlier).is_dead() && rule.orders(missed(earlier), missed(candidate)) {
                        self.put(&mut guess, earlier, to, rule);
                    }
                }
            }
            Change::Swap if own > 0 && self.may_swap(guess[own - 1].step, step) => {
                guess.swap(own - 1, own);
                let passed = std::mem::take(&mut guess[own].quiet);
                guess[own - 1].quiet.extend(passed);
                guess[own - 1].quiet.sort_unstable();
            }
            Change::Swap => {}
        }
        guess
    }

    /// Moves a candidate to a slot or out of the guess, unless it would pass a step that waited for it.
    fn put(&self, guess: &mut [Slot], candidate: usize, to: Option<usize>, rule: Rule) {
        if let Some(from) = slot_of(guess, candidate) {
            let mut passed = guess.iter().take(to.unwrap_or(guess.len())).skip(from);
            if passed.any(|slot| self.is_needed(candidate, slot.step, rule)) {
                return;
            }
            guess[from].quiet.retain(|other| *other != candidate);
        }
        if let Some(slot) = to.map(|to| &mut guess[to].quiet) {
            slot.insert(slot.partition_point(|other| *other < candidate), candidate);
        }
    }

    /// Runs a guess, without the candidates that cannot have been quiet there. `None` if a step fails, or another one than
    /// `step` fits worse than it did.
    async fn rehearse(
        &mut self,
        guess: &[Slot],
        step: usize,
        rule: Rule,
    ) -> Result<Option<Vec<Fitted<W::State>>>, W::Error> {
        let unchanged = self.window.iter().zip(guess).take_while(|(fitted, slot)| fitted.slot == **slot).count();
        let mut run = self.window[..unchanged].to_vec();
        let mut has_run: HashSet<usize> = run.iter().flat_map(|fitted| fitted.slot.quiet.clone()).collect();
        let mut left_out: Vec<usize> = Vec::new();
        for (position, slot) in guess.iter().enumerate().skip(unchanged) {
            let mut state = run.last().map(|fitted| fitted.left.clone()).or_else(|| self.base.clone());
            let mut quiet = Vec::new();
            // A candidate that did not fit into an earlier slot still has to precede a step that waited for it.
            let is_due = |candidate: &mut usize| self.is_needed(*candidate, slot.step, rule);
            let due: BTreeSet<usize> = left_out.extract_if(.., is_due).chain(slot.quiet.iter().copied()).collect();
            for &candidate in &due {
                if !self.may_run(candidate, &guess[position..], &has_run, rule) {
                    continue;
                }
                self.rehearsals += 1;
                let rehearsed = self.work.rehearse(self.candidates[candidate].missed, state.as_ref(), &[]).await?;
                if let Some(rehearsed) = rehearsed.filter(|rehearsed| rehearsed.differences == 0) {
                    state = Some(rehearsed.left);
                    has_run.insert(candidate);
                    quiet.push(candidate);
                }
            }
            left_out.extend(slot.quiet.iter().filter(|candidate| !has_run.contains(candidate)));
            let LostStep { cause: Some(cause), sequences, .. } = &self.steps[slot.step] else { return Ok(None) };
            self.rehearsals += 1;
            let Some(now) = self.work.rehearse(cause, state.as_ref(), sequences).await? else { return Ok(None) };
            let repeats = if sequences.is_empty() { now.differences == 0 } else { now.repeats };
            let before = self.window.iter().find(|fitted| fitted.slot.step == slot.step);
            let is_worse = rule != Rule::CutShort && before.is_some_and(|it| now.differences > it.differences);
            if slot.step != step && (is_worse || !repeats) {
                return Ok(None);
            }
            let slot = Slot { quiet, step: slot.step };
            run.push(Fitted { slot, left: now.left, repeats, differences: now.differences });
        }
        Ok(Some(run))
    }

    /// Whether a candidate may run before these slots, after the candidates that have run.
    fn may_run(&self, candidate: usize, slots: &[Slot], has_run: &HashSet<usize>, rule: Rule) -> bool {
        let Candidate { missed, earliest, latest, .. } = &self.candidates[candidate];
        // A later step of its key shows that the lane had got past the deliveries before it.
        let is_passed = slots.iter().any(|slot| *latest <= slot.step || self.is_awaited(candidate, slot.step, rule));
        let rule = if is_passed { Rule::Parked } else { rule };
        let later = slots.iter().map(|slot| slot.step).chain(self.upcoming.iter().copied().take(WINDOW));
        let mut causes = later.filter_map(|step| self.steps[step].cause.as_ref());
        let mut left_out = self.pool.iter().take_while(|it| **it < candidate).filter(|it| !has_run.contains(it));
        slots.iter().all(|slot| missed.place() < self.steps[slot.step].published_at)
            && (rule != Rule::Lanes || *earliest <= slots[0].step)
            && !causes.any(|cause| rule.orders(cause, missed))
            && !left_out.any(|earlier| rule.orders(self.candidates[*earlier].missed, missed))
    }

    /// The candidates that were in the stream before the step's first event.
    fn arrived(&self, step: usize) -> &[usize] {
        let published_at = self.steps[step].published_at;
        &self.pool[..self.pool.partition_point(|it| self.candidates[*it].missed.place() < published_at)]
    }

    /// Whether the step waited for the candidate, or follows one that did.
    fn is_needed(&self, candidate: usize, step: usize, rule: Rule) -> bool {
        rule == Rule::Lanes && self.candidates[candidate].latest <= step || self.is_awaited(candidate, step, rule)
    }

    fn is_awaited(&self, candidate: usize, step: usize, rule: Rule) -> bool {
        let missed = self.candidates[candidate].missed;
        !missed.is_dead() && self.steps[step].cause.as_ref().is_some_and(|cause| rule.orders(missed, cause))
    }

    /// Whether the later of two steps may have committed first.
    fn may_swap(&self, earlier: usize, later: usize) -> bool {
        let earlier = &self.steps[earlier];
        let later = &self.steps[later];
        let is_bound = earlier.cause.as_ref().zip(later.cause.as_ref()).is_some_and(|(one, next)| one.binds(next));
        later.place() < earlier.published_at && !is_bound && !earlier.shares_event_key(later)
    }
}

fn slot_of(guess: &[Slot], candidate: usize) -> Option<usize> {
    guess.iter().position(|slot| slot.quiet.binary_search(&candidate).is_ok())
}

#[cfg(test)]
mod tests;
