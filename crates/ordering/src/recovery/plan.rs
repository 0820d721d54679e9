//! Gives the quiet deliveries of sagas their places among the steps, and says which other ones have to wait for a step.

use std::collections::{BTreeMap, HashMap};

use uuid::Uuid;

use super::Work;
use super::lost::{Handler, Missed, Place, Standing};
use super::search::{Candidate, Search, Slot};
use super::steps::{self, LostStep};

/// The rehearsals that one recovery may spend on searches that find nothing. The service is not ready meanwhile.
const REHEARSALS_IN_VAIN_MAX: usize = 40_000;

/// A quiet delivery that has no place among the steps.
#[derive(Debug)]
pub(super) struct Quiet {
    pub(super) missed: Missed,
    pub(super) wait: Wait,
}

/// The step that a quiet delivery waits for, by its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    None,
    /// It may never have committed, and may change what this step publishes. It goes first only if a step needs it.
    Doubted(usize),
    /// A rehearsal has shown that it does not precede this step.
    Behind(usize),
}

/// The result of the searches. Steps have their indices, and a quiet delivery that became a step has a further one.
#[derive(Default)]
struct Placed {
    /// For each quiet delivery that became a step: its index, and that of the step before which it is due.
    quiet: Vec<(usize, usize)>,
    /// The steps that were rehearsed, with their state.
    states: Vec<(usize, String)>,
    /// The earlier and the later of two steps.
    pairs: Vec<(usize, usize)>,
    /// The last rehearsed step of each other quiet delivery's state.
    behind: HashMap<usize, usize>,
}

/// Returns the steps in the order in which they are tried, and the quiet deliveries that are not among them.
pub(super) async fn plan<W: Work>(
    steps: Vec<LostStep>,
    quiet: Vec<Missed>,
    work: &W,
) -> Result<(Vec<LostStep>, Vec<Quiet>), W::Error> {
    let (mut steps, quiet) = promote(steps, quiet);
    let mut placed = Placed::default();
    let mut budget = REHEARSALS_IN_VAIN_MAX;
    let timeline = Timeline::of(&steps, &quiet);
    for (state, Saga { own, others, .. }) in sagas(&steps, &quiet) {
        let candidates: Vec<Candidate<'_>> = others.iter().map(|index| timeline.candidate(&quiet[*index])).collect();
        let slots = Search::new(work, &steps, &own, &candidates).run(&mut budget).await?;
        placed.add(state, &slots, (&own, &others), &candidates, steps.len());
    }
    let mut ranks: Vec<(usize, Place)> = (0..steps.len()).map(|index| (index, Place::of_event(u64::MAX))).collect();
    let mut quiet: Vec<Option<Missed>> = quiet.into_iter().map(Some).collect();
    for (index, due) in placed.quiet {
        let step = LostStep::of(quiet[index].take(), steps[due].published_at);
        ranks.push((due, step.place()));
        steps.push(step);
    }
    placed.states.into_iter().for_each(|(index, state)| steps[index].keys.push(state));

    let mut by_rank: Vec<usize> = (0..steps.len()).collect();
    by_rank.sort_by_key(|index| ranks[*index]);
    let steps = steps::arrange(steps, &by_rank);
    let ranked = inverse(&by_rank);
    let order = steps::sort(&steps, placed.pairs.iter().map(|(one, next)| (ranked[*one], ranked[*next])).collect());
    let steps = steps::arrange(steps, &order);
    let sorted = inverse(&order);

    let doubts = Doubts::of(&steps);
    let rest = quiet.into_iter().enumerate().filter_map(|(index, missed)| {
        // An operator may have discarded a dead letter, so only a rehearsal is a reason to run one.
        let missed = missed.filter(|missed| !missed.is_dead())?;
        let behind = placed.behind.get(&index).map(|last| Wait::Behind(sorted[ranked[*last]]));
        Some(Quiet { wait: behind.unwrap_or_else(|| doubts.wait(&missed)), missed })
    });
    let rest = rest.collect();
    Ok((steps, rest))
}

/// Makes a step of each quiet delivery of a saga that a step outside its state could not have passed. It had committed, so the
/// search has to find an order in which it publishes nothing.
fn promote(steps: Vec<LostStep>, quiet: Vec<Missed>) -> (Vec<LostStep>, Vec<Missed>) {
    let lanes = steps::by_cause_key(&steps);
    let mut rest = Vec::new();
    let mut promoted = vec![Vec::new(); steps.len()];
    for missed in quiet {
        let is_pure = matches!(missed.handler, Handler::Step { is_pure: true, .. });
        let lane = lanes.get(missed.key.as_str()).filter(|_| is_pure && !missed.is_dead());
        let later =
            lane.map_or(&[][..], |lane| &lane[lane.partition_point(|(_, cause)| cause.sequence <= missed.sequence)..]);
        match later.iter().find(|(_, cause)| missed.binds(cause)) {
            Some((index, cause)) if cause.handler != missed.handler => {
                promoted[*index].push(LostStep::of(Some(missed), steps[*index].published_at));
            }
            _ => rest.push(missed),
        }
    }
    (promoted.into_iter().zip(steps).flat_map(|(before, step)| before.into_iter().chain([step])).collect(), rest)
}

/// The position of each index in `order`.
fn inverse(order: &[usize]) -> Vec<usize> {
    let mut positions = vec![0; order.len()];
    order.iter().enumerate().for_each(|(position, index)| positions[*index] = position);
    positions
}

/// The indices of the steps and the quiet deliveries of one saga state.
#[derive(Default)]
struct Saga {
    own: Vec<usize>,
    others: Vec<usize>,
    is_impure: bool,
}

/// The saga states whose order can be rehearsed. A step that takes a transaction may read rows that are not redone yet.
fn sagas<'a>(steps: &'a [LostStep], quiet: &'a [Missed]) -> BTreeMap<&'a str, Saga> {
    let mut sagas: BTreeMap<&str, Saga> = BTreeMap::new();
    let causes = steps.iter().enumerate().filter_map(|(index, step)| Some((true, index, step.cause.as_ref()?)));
    for (is_step, index, missed) in causes.chain(quiet.iter().enumerate().map(|(index, it)| (false, index, it))) {
        let Handler::Step { state, is_pure } = &missed.handler else { continue };
        let saga = sagas.entry(state).or_default();
        saga.is_impure |= !is_pure;
        if is_step { &mut saga.own } else { &mut saga.others }.push(index);
    }
    sagas.retain(|_, saga| !saga.is_impure && !saga.own.is_empty() && saga.own.len() + saga.others.len() > 1);
    sagas
}

impl Placed {
    /// Adds the slots that a search has found. `count` is the number of steps before any search.
    fn add(
        &mut self,
        state: &str,
        slots: &[Slot],
        (own, others): (&[usize], &[usize]),
        candidates: &[Candidate<'_>],
        count: usize,
    ) {
        let mut chain = Vec::new();
        let mut is_placed = vec![false; others.len()];
        for slot in slots {
            for &candidate in &slot.quiet {
                is_placed[candidate] = true;
                chain.push(count + self.quiet.len());
                self.quiet.push((others[candidate], candidates[candidate].due.min(slot.step)));
            }
            chain.push(slot.step);
        }
        let Some(&last) = chain.last() else { return };
        self.pairs.extend(chain.iter().copied().zip(chain.iter().copied().skip(1)));
        self.states.extend(chain.iter().map(|index| (*index, state.to_owned())));
        if slots.len() < own.len() {
            self.pairs.extend(own.iter().filter(|step| !chain.contains(step)).map(|step| (last, *step)));
        }
        let unplaced = others.iter().zip(is_placed).filter(|(_, is_placed)| !is_placed);
        self.behind.extend(unplaced.map(|(index, _)| (*index, last)));
    }
}

/// Tells where the stream suggests that a quiet delivery belongs among the steps.
struct Timeline<'a> {
    /// The latest cause up to each step. A consumer may lag far behind, so only a cause shows how far it had got.
    reached: Vec<Place>,
    lanes: HashMap<&'a str, Vec<(usize, &'a Missed)>>,
    /// Each subscriber's first quiet delivery, by key.
    firsts: HashMap<&'a str, Vec<&'a Missed>>,
}

impl<'a> Timeline<'a> {
    fn of(steps: &'a [LostStep], quiet: &'a [Missed]) -> Self {
        let reached = steps.iter().scan(Place::default(), |reached, step| {
            *reached = step.cause.as_ref().map_or(*reached, |cause| cause.place().max(*reached));
            Some(*reached)
        });
        let mut firsts: HashMap<&str, Vec<&Missed>> = HashMap::new();
        for missed in quiet {
            let firsts = firsts.entry(&missed.key).or_default();
            if firsts.iter().all(|first| first.subscriber != missed.subscriber) {
                firsts.push(missed);
            }
        }
        Self { reached: reached.collect(), lanes: steps::by_cause_key(steps), firsts }
    }

    fn candidate<'m>(&self, missed: &'m Missed) -> Candidate<'m> {
        let lane = self.lanes.get(missed.key.as_str()).map_or(&[][..], Vec::as_slice);
        let (before, after) = lane.split_at(lane.partition_point(|(_, cause)| cause.place() < missed.place()));
        let latest = after.iter().find(|(_, cause)| !missed.is_dead() && missed.precedes(cause));
        let latest = latest.map_or(usize::MAX, |(index, _)| *index);
        let earliest = before.iter().rfind(|(_, cause)| cause.precedes(missed)).map_or(0, |(index, _)| index + 1);
        let mut firsts = self.firsts.get(missed.key.as_str()).into_iter().flatten();
        let is_shadowed = firsts.any(|first| first.handler != missed.handler && first.precedes(missed));
        let passed = if is_shadowed || missed.letter().is_some() {
            usize::MAX
        } else {
            self.reached.partition_point(|reached| *reached < missed.place())
        };
        let due = passed.max(earliest).min(latest);
        Candidate { missed, earliest: earliest.min(latest), due, latest, is_shadowed }
    }
}

/// Finds the deliveries that may be answers of a join which cannot be rehearsed.
struct Doubts<'a> {
    /// The index, the cause's key and the first event of each flow's steps.
    flows: HashMap<Uuid, Vec<(usize, &'a str, Place)>>,
}

impl<'a> Doubts<'a> {
    fn of(steps: &'a [LostStep]) -> Self {
        let mut flows: HashMap<Uuid, Vec<_>> = HashMap::new();
        for (index, step) in steps.iter().enumerate() {
            if let Some(Missed { flow: Some(flow), key, .. }) = &step.cause {
                flows.entry(*flow).or_default().push((index, key.as_str(), step.published_at));
            }
        }
        Self { flows }
    }

    /// A delivery that may still be waiting for its retry goes after the steps of its flow's other keys.
    fn wait(&self, missed: &Missed) -> Wait {
        let steps = missed.flow.filter(|_| missed.standing == Standing::Open).and_then(|flow| self.flows.get(&flow));
        let last = steps.into_iter().flatten().rfind(|(_, key, at)| *key != missed.key && missed.place() < *at);
        last.map_or(Wait::None, |(index, ..)| Wait::Doubted(*index))
    }
}
