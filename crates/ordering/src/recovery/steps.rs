//! Groups lost events into their transactions, and sorts those.
//!
//! The relay keeps the order of one key's events only. In a burst, an event may reach the stream thousands of places from its
//! commit. The events' positions in the outbox show the order of commits much better, though not exactly. The keys correct it.

use std::collections::{BTreeSet, HashMap, HashSet};

use uuid::Uuid;

use super::lost::{Lost, Missed, Place};

/// How many earlier steps of its cause's key a step is compared with.
const COMPARED_MAX: usize = 32;

/// One lost transaction that published, or a quiet delivery that a rehearsal has placed among those.
#[derive(Debug, Clone)]
pub struct LostStep {
    /// The stream sequences of its events, beginning with the first that it published.
    pub sequences: Vec<u64>,
    /// `None` for a request, a timer tick, and a delivery that was not found.
    pub cause: Option<Missed>,
    /// The position of its first event. Everything that it depended on precedes that.
    pub(super) published_at: Place,
    /// The key of each event.
    pub(super) event_keys: Vec<String>,
    /// The keys of its cause and its events, and the saga state for which it was rehearsed.
    pub(super) keys: Vec<String>,
}

impl LostStep {
    pub(super) fn of(cause: Option<Missed>, published_at: Place) -> Self {
        let keys = cause.iter().map(|cause| cause.key.clone()).collect();
        Self { sequences: Vec::new(), cause, published_at, event_keys: Vec::new(), keys }
    }

    /// The step's position among the deliveries of its key.
    pub(super) fn place(&self) -> Place {
        self.cause.as_ref().map_or(self.published_at, Missed::place)
    }

    /// Whether both publish on one key, so that the stream shows which of them committed first.
    pub(super) fn shares_event_key(&self, other: &Self) -> bool {
        self.event_keys.iter().any(|key| other.event_keys.contains(key))
    }
}

/// Groups events by their transaction, and separates their causes from the quiet deliveries.
pub(super) fn group(lost: Vec<Lost>, missed: Vec<Missed>) -> (Vec<LostStep>, Vec<Missed>) {
    let mut causes: HashMap<(Uuid, &str), usize> = HashMap::new();
    for (index, missed) in missed.iter().enumerate().rev() {
        causes.extend(missed.id.map(|id| ((id, missed.subscriber), index)));
    }
    let mut missed: Vec<Option<Missed>> = missed.into_iter().map(Some).collect();
    let mut steps = Vec::<LostStep>::new();
    let mut by_cause = HashMap::new();
    for event in in_outbox_order(lost) {
        let index = *by_cause
            .entry((event.causation_id.unwrap_or(event.occurrence), event.emitter.clone()))
            .or_insert(steps.len());
        if index == steps.len() {
            let cause = event.causation_id.and_then(|id| causes.get(&(id, event.emitter.as_str())).copied());
            steps.push(LostStep::of(cause.and_then(|index| missed[index].take()), Place::of_event(event.sequence)));
        }
        if event.causation_id.is_none() {
            // The later events of a request name its first as their cause.
            by_cause.insert((event.id, event.emitter), index);
        }
        let step = &mut steps[index];
        step.sequences.push(event.sequence);
        if !step.keys.contains(&event.key) {
            step.keys.push(event.key.clone());
        }
        step.event_keys.push(event.key);
    }
    // An event that is a little late was more likely delayed by the relay than its cause was parked.
    let delayed = pairs_by_causes(&steps, |(one, cause), (next, next_cause)| {
        one < next + COMPARED_MAX && cause.precedes(next_cause)
    });
    let order = sort(&steps, delayed);
    (arrange(steps, &order), missed.into_iter().flatten().collect())
}

/// Keeps the order of the stream unless every event has a position of its own. Positions repeat if the events were lost in two
/// failovers, because a promoted database uses them again.
fn in_outbox_order(mut lost: Vec<Lost>) -> Vec<Lost> {
    let positions: HashSet<i64> = lost.iter().filter_map(|event| event.position).collect();
    if positions.len() == lost.len() {
        lost.sort_by_key(|event| event.position);
    }
    lost
}

/// Splits off the open calls that no step of their key follows, and the later deliveries of their keys.
pub(super) fn set_calls_aside(steps: &[LostStep], quiet: Vec<Missed>) -> (Vec<Missed>, Vec<Missed>) {
    let mut last_steps: HashMap<&str, u64> = HashMap::new();
    for step in steps {
        for key in &step.keys {
            let last = last_steps.entry(key).or_default();
            *last = step.place().sequence.max(*last);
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

/// The indices of the steps by the key of their cause, each list in the order of the causes.
pub(super) fn by_cause_key(steps: &[LostStep]) -> HashMap<&str, Vec<(usize, &Missed)>> {
    let mut lanes: HashMap<&str, Vec<(usize, &Missed)>> = HashMap::new();
    for (index, cause) in steps.iter().enumerate().filter_map(|(index, step)| Some((index, step.cause.as_ref()?))) {
        lanes.entry(&cause.key).or_default().push((index, cause));
    }
    lanes.values_mut().for_each(|lane| lane.sort_by_key(|(_, cause)| cause.place()));
    lanes
}

/// Returns the indices of the steps in their given order, except that a step waits for those that must have committed before it.
/// `pairs` names further ones, each as the earlier and the later index.
pub(super) fn sort(steps: &[LostStep], mut pairs: Vec<(usize, usize)>) -> Vec<usize> {
    pairs.extend(pairs_by_events(steps));
    pairs.extend(pairs_by_causes(steps, |(_, earlier), (_, later)| earlier.binds(later)));
    let mut awaited = vec![0_usize; steps.len()];
    let mut followers = vec![Vec::new(); steps.len()];
    for (earlier, later) in pairs {
        awaited[later] += 1;
        followers[earlier].push(later);
    }
    let (mut ready, mut waiting): (BTreeSet<usize>, BTreeSet<usize>) =
        (0..steps.len()).partition(|index| awaited[*index] == 0);
    let mut order = Vec::with_capacity(steps.len());
    // Pairs contradict each other if a redrive has reordered a key. The first step that waits then goes.
    while let Some(index) = ready.pop_first().or_else(|| waiting.pop_first()) {
        order.push(index);
        for &later in &followers[index] {
            awaited[later] -= 1;
            if awaited[later] == 0 && waiting.remove(&later) {
                ready.insert(later);
            }
        }
    }
    order
}

/// Puts the items in the order of these indices.
pub(super) fn arrange<T>(items: Vec<T>, order: &[usize]) -> Vec<T> {
    let mut items: Vec<Option<T>> = items.into_iter().map(Some).collect();
    order.iter().filter_map(|index| items[*index].take()).collect()
}

/// The events of one key are in the order of their commits.
fn pairs_by_events(steps: &[LostStep]) -> Vec<(usize, usize)> {
    let mut events = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        events.extend(step.event_keys.iter().zip(&step.sequences).map(|(key, sequence)| (key, sequence, index)));
    }
    events.sort_unstable();
    let neighbours = events.iter().zip(events.iter().skip(1));
    let mut pairs = Vec::new();
    for (&(key, _, one), &(next_key, _, next)) in neighbours {
        if key == next_key && one != next {
            pairs.push((one, next));
        }
    }
    pairs
}

/// The steps whose causes have one key, and which `are_ordered` by their indices and causes, unless their events show the order.
fn pairs_by_causes(
    steps: &[LostStep],
    are_ordered: impl Fn((usize, &Missed), (usize, &Missed)) -> bool,
) -> Vec<(usize, usize)> {
    let mut pairs = Vec::new();
    for lane in by_cause_key(steps).values() {
        for (position, &later) in lane.iter().enumerate() {
            for &earlier in lane[..position].iter().rev().take(COMPARED_MAX) {
                if are_ordered(earlier, later) && !steps[earlier.0].shares_event_key(&steps[later.0]) {
                    pairs.push((earlier.0, later.0));
                }
            }
        }
    }
    pairs
}
