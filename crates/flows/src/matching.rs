//! Matches the occurrences of a step, its parts, with their answers. The crate's documentation states the rules.
//!
//! Each pass visits an event once, and walks only the few keys above it, so the time is linear in the events.

mod opening;

use std::collections::{HashMap, HashSet};

use crate::event::service_of;
use crate::lineage::{Key, KeyIndex, Lineage, OWN};
use opening::Origin;
pub(crate) use opening::Part;

/// A step, as far as matching needs it.
#[derive(Clone, Copy)]
pub(crate) struct Rule<'a> {
    pub(crate) after: &'a str,
    pub(crate) given: Option<&'a str>,
    pub(crate) expect: &'a [String],
    pub(crate) owner: &'a str,
    /// The terminal events that the flow has.
    pub(crate) ends: &'a [String],
}

/// The parts of one step, and which of them are answered.
pub(crate) struct Matching<'a> {
    pub(crate) lineage: &'a Lineage<'a>,
    rule: Rule<'a>,
    /// In the order of the stream.
    pub(crate) parts: Vec<Part>,
    /// The answers that fit several open parts, and were given to the oldest.
    pub(crate) counted: usize,
    /// The number of each part, by its event.
    numbers: HashMap<usize, usize>,
    origins: Vec<Option<Origin>>,
    index: KeyIndex<'a>,
}

/// The parts whose answer may depend on an event.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Part(usize),
    All,
    None,
}

/// The answers that have one name and one key.
struct Series {
    last: usize,
    /// Whether two came with no new part between them, which the result of a join does not.
    is_per_part: bool,
}

impl<'a> Matching<'a> {
    pub(crate) fn new(lineage: &'a Lineage<'a>, rule: Rule<'a>) -> Self {
        let (parts, origins) = opening::parts(lineage, rule.after, rule.given, rule.ends);
        let numbers = parts.iter().enumerate().map(|(number, part)| (part.event, number)).collect();
        let index = KeyIndex::new(lineage, parts.iter().map(|part| part.event));
        let mut matching = Self { lineage, rule, parts, counted: 0, numbers, origins, index };
        let is_answer = |at: &usize| rule.expect.iter().any(|name| name == lineage.names[*at]);
        let answers: Vec<usize> = (0..lineage.names.len()).filter(is_answer).collect();
        if matching.opens_once() {
            matching.parts.iter_mut().for_each(|part| part.is_answered = !answers.is_empty());
        } else if !matching.parts.is_empty() && !answers.is_empty() {
            let mut left = matching.close_by_cause(&answers);
            let joint = matching.close_jointly(&answers);
            left.retain(|(answer, _)| !joint.contains(&(lineage.keys[*answer], lineage.names[*answer])));
            matching.close_by_key(&left);
            matching.close_repeated();
        }
        matching
    }

    /// Whether the step is declared with `Step::after_all`.
    pub(crate) fn opens_once(&self) -> bool {
        self.rule.given == Some(self.rule.after)
    }

    /// The parts without an answer, each with its number.
    pub(crate) fn open(&self) -> impl Iterator<Item = (usize, &Part)> {
        self.parts.iter().enumerate().filter(|(_, part)| !part.is_answered)
    }

    /// Closes the parts that answers descend from, unless the key says otherwise. Returns the other answers, each with the group
    /// of parts that it may belong to.
    fn close_by_cause(&mut self, answers: &[usize]) -> Vec<(usize, usize)> {
        let lineage = self.lineage;
        let mut left = Vec::new();
        for &answer in answers {
            let key = lineage.keys[answer];
            let agrees = |origin: &Origin| match lineage.keys[origin.opener] {
                same if same == key => true,
                other => self.index.group(key, None).is_none() && !lineage.are_apart(key, other),
            };
            let Some(origin) = self.origins[answer].filter(agrees) else {
                left.extend(self.index.nearest(lineage, key).map(|group| (answer, group)));
                continue;
            };
            match self.numbers.get(&origin.opener).map(|number| &mut self.parts[*number]) {
                Some(part) if !part.is_answered => part.is_answered = true,
                // All that follows a join descends from the one part that completed it.
                _ if origin.is_gathered => {
                    let from = lineage.keys[origin.opener];
                    let (above, branch) = lineage.path(from).nth(1).filter(|_| from != key).unwrap_or((from, None));
                    left.extend(self.index.group(above, branch).map(|group| (answer, group)));
                }
                _ => {}
            }
        }
        left
    }

    /// Closes the parts that an event about the whole flow, or about an enclosing part, answers. Returns those events' series.
    fn close_jointly(&mut self, answers: &[usize]) -> HashSet<(Key, &'a str)> {
        let lineage = self.lineage;
        let mut begun: Vec<usize> = self.parts.iter().map(|part| part.began).collect();
        begun.sort_unstable();
        let begun_before = |at: usize| begun.partition_point(|began| *began < at);
        let mut all: HashMap<(Key, &str), Series> = HashMap::new();
        for &answer in answers {
            let new = Series { last: answer, is_per_part: false };
            let series = all.entry((lineage.keys[answer], lineage.names[answer])).or_insert(new);
            series.is_per_part |= series.last < answer && begun_before(series.last) == begun_before(answer);
            series.last = answer;
        }
        let mut joint = HashSet::new();
        for number in 0..self.parts.len() {
            let part = self.parts[number];
            let expect = self.rule.expect;
            for (key, _) in lineage.path(lineage.keys[part.event]) {
                for id in expect.iter().map(|name| (key, name.as_str())) {
                    if all.get(&id).is_some_and(|series| self.is_joint(series, part)) {
                        self.parts[number].is_answered = true;
                        joint.insert(id);
                    }
                }
            }
        }
        joint
    }

    /// Whether answers with the part's key, or with one above it, are about more than one part.
    ///
    /// The result of a join and the first of many replies both descend from one part. They differ in direction: replies come from
    /// another service than the one that asked, and a join's result comes from the service that the replies return to.
    fn is_joint(&self, series: &Series, part: Part) -> bool {
        let lineage = self.lineage;
        let answer = series.last;
        let is_by_starter = lineage.is_by_starter(answer);
        let is_request = lineage.is_by_starter(part.event);
        let has_origin = self.origins[answer].is_some();
        let was_under_way = part.began < answer;
        let is_end = self.rule.ends.iter().any(|end| end == lineage.names[answer]);
        let is_by_owner = service_of(lineage.names[answer]) == self.rule.owner;
        if !is_by_owner && (!has_origin || is_by_starter && !series.is_per_part) {
            // Such as a cancellation. Only an end also answers the later rounds of a recurring flow.
            return is_end || was_under_way || self.origins[part.event].is_none();
        }
        if series.is_per_part || !(is_end || was_under_way) {
            false
        } else if is_end || lineage.keys[answer] != lineage.keys[part.event] {
            is_by_starter || !is_request
        } else {
            is_by_starter && !is_request && lineage.causes[part.event].is_some()
        }
    }

    /// Gives each answer to the oldest open part of its group.
    fn close_by_key(&mut self, answers: &[(usize, usize)]) {
        let mut cursors = vec![0; self.index.groups.len()];
        for &(answer, group) in answers {
            let events = &self.index.groups[group];
            let cursor = &mut cursors[group];
            while events.get(*cursor).is_some_and(|event| self.parts[self.numbers[event]].is_answered) {
                *cursor += 1;
            }
            // An answer may overtake its part, but a second answer to an earlier part is not kept for a later one.
            if let Some(event) = events.get(*cursor).filter(|event| **event < answer || events[0] >= answer) {
                self.parts[self.numbers[event]].is_answered = true;
                self.counted += usize::from(events.get(*cursor + 1).is_some_and(|next| *next < answer));
            }
        }
    }

    /// A part that descends from another with its key repeats it, as a retry does. Its answer answers both.
    fn close_repeated(&mut self) {
        for number in (0..self.parts.len()).rev() {
            let Part { event, is_answered, .. } = self.parts[number];
            let keys = &self.lineage.keys;
            let repeated = self.origins[event].filter(|origin| is_answered && keys[origin.opener] == keys[event]);
            if let Some(earlier) = repeated.and_then(|origin| self.numbers.get(&origin.opener)) {
                self.parts[*earlier].is_answered = true;
            }
        }
    }

    /// The scope of each event of the flow.
    pub(crate) fn scopes(&self) -> Vec<Scope> {
        let lineage = self.lineage;
        if self.opens_once() || self.open().next().is_none() {
            return vec![Scope::All; lineage.keys.len()];
        }
        let keyed = self.parts.iter().enumerate().rev().map(|(number, part)| (lineage.keys[part.event], number));
        let mut current: HashMap<Key, usize> = keyed.collect();
        let scope = |(at, &key): (usize, &Key)| {
            if let Some(&number) = self.numbers.get(&at) {
                current.insert(key, number);
                return Scope::Part(number);
            }
            let origin = self.origins[at];
            let is_gathered = origin.is_some_and(|origin| origin.is_gathered);
            let mut above = lineage.path(key).take_while(|(it, _)| *it != OWN && (*it == key || !is_gathered));
            if let Some(number) = above.find_map(|(key, _)| current.get(&key)) {
                return Scope::Part(*number);
            }
            match origin.filter(|_| !is_gathered).and_then(|origin| self.numbers.get(&origin.opener)) {
                _ if self.index.nearest(lineage, key).is_none() => Scope::None,
                Some(number) => Scope::Part(*number),
                None => Scope::All,
            }
        };
        lineage.keys.iter().enumerate().map(scope).collect()
    }
}
