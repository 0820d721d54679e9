//! One interleaving of a flow's steps, reduced to what the checks of stalls and of scheduled events look at. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use capture::StoredEvent;

/// An event's type without its version, and its key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Named {
    /// `<domain>.<event>`.
    pub(crate) name: String,
    pub(crate) key: String,
}

/// The cause of a step.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trigger {
    /// The delivery of this event.
    Event(Named),
    /// The captured request, timer tick or foreign event of this number.
    Input(usize),
    /// The scheduled event of this name fell due.
    Due(String),
}

/// A step, with what it did.
#[derive(Debug, Clone)]
pub(crate) struct Move {
    pub(crate) service: usize,
    pub(crate) trigger: Trigger,
    pub(crate) published: Vec<Named>,
    pub(crate) scheduled: Vec<Named>,
    /// Its subscriber, and the result of its outside call without the generated values.
    pub(crate) call: Option<String>,
}

/// A scheduled event that has not fallen due.
#[derive(Debug, Clone)]
pub(crate) struct Waiting {
    pub(crate) event: Named,
    pub(crate) due_in: Duration,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Run {
    pub(crate) moves: Vec<Move>,
    /// The scheduled events at its end.
    pub(crate) waiting: Vec<Waiting>,
}

impl Named {
    pub(crate) fn of(event: &StoredEvent) -> Self {
        Self { name: event.metadata().event_type.qualified_name(), key: event.metadata().key.clone() }
    }

    /// Whether it has the key of another event, or that of the whole to which that key belongs.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        other.key.strip_prefix(&self.key).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
    }

    /// Its name for people, such as `OrderCreated`.
    pub(crate) fn shown(&self) -> String {
        flows::display_name(&self.name)
    }
}

impl Move {
    pub(crate) fn consumed(&self) -> Option<&Named> {
        match &self.trigger {
            Trigger::Event(event) => Some(event),
            Trigger::Input(_) | Trigger::Due(_) => None,
        }
    }
}

impl Run {
    pub(crate) fn published(&self) -> impl DoubleEndedIterator<Item = &Named> {
        self.moves.iter().flat_map(|step| &step.published)
    }

    pub(crate) fn names(&self) -> BTreeSet<&str> {
        self.published().map(|event| event.name.as_str()).collect()
    }

    /// How often each type of event was published.
    pub(crate) fn counts(&self) -> BTreeMap<&str, usize> {
        count(self.published().map(|event| event.name.as_str()))
    }

    /// The steps that no event set off, in their order.
    pub(crate) fn impulses(&self) -> Vec<&Trigger> {
        self.moves.iter().filter(|step| step.consumed().is_none()).map(|step| &step.trigger).collect()
    }

    /// How often each result of an outside call was got.
    pub(crate) fn calls(&self) -> BTreeMap<&str, usize> {
        count(self.moves.iter().filter_map(|step| step.call.as_deref()))
    }

    pub(crate) fn is_waiting_for(&self, name: &str) -> bool {
        self.waiting.iter().any(|waiting| waiting.event.name == name)
    }

    /// The steps that it has beyond `earlier`, which it continues. The first of them is a request or a scheduled event.
    pub(crate) fn since(&self, earlier: &Self) -> &[Move] {
        &self.moves[earlier.moves.len()..]
    }
}

fn count<'a>(texts: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    texts.for_each(|text| *counts.entry(text).or_default() += 1);
    counts
}

/// Whether `whole` has everything that `part` has, as often.
pub(crate) fn includes(whole: &BTreeMap<&str, usize>, part: &BTreeMap<&str, usize>) -> bool {
    part.iter().all(|(text, count)| whole.get(text).is_some_and(|available| available >= count))
}

/// Builds a run of the service `shop` for tests. Steps are separated by commas, and each is `TRIGGER > WORDS`.
///
/// The trigger is `request`, `due:NAME` or the event that is consumed. A word publishes an event, `+NAME` schedules one in a minute,
/// `++NAME` in a week, and `-NAME` cancels it. The key is `a`, unless a name ends in `@KEY`.
#[cfg(test)]
pub(crate) fn sample(story: &str) -> Run {
    let named = |word: &str| {
        let (name, key) = word.split_once('@').unwrap_or((word, "a"));
        Named { name: format!("shop.{name}"), key: key.to_owned() }
    };
    let mut run = Run::default();
    for line in story.split(", ") {
        let (trigger, words) = line.split_once(" >").unwrap();
        let mut step = Move {
            service: 0,
            trigger: Trigger::Event(named(trigger)),
            published: vec![],
            scheduled: vec![],
            call: None,
        };
        if trigger == "request" {
            step.trigger = Trigger::Input(run.impulses().len());
        } else if let Some(due) = trigger.strip_prefix("due:").map(named) {
            run.waiting.retain(|waiting| waiting.event != due);
            step.trigger = Trigger::Due(due.name.clone());
            step.published.push(due);
        }
        for word in words.split_whitespace() {
            let event = named(word.trim_start_matches(['+', '-']));
            if word.starts_with('+') {
                let due_in = Duration::from_mins(if word.starts_with("++") { 7 * 24 * 60 } else { 1 });
                run.waiting.push(Waiting { event: event.clone(), due_in });
                step.scheduled.push(event);
            } else if word.starts_with('-') {
                run.waiting.retain(|waiting| waiting.event != event);
            } else {
                step.published.push(event);
            }
        }
        run.moves.push(step);
    }
    run
}
