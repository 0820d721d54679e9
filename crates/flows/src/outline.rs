//! A summary of a long flow that is updated message by message, and does not grow with the flow.
//!
//! Unless a flow has parts, its state depends only on the first and last event of each name. The outline remembers where those
//! are, and keeps the count and the anomalies, which depend on all events.

use std::collections::{BTreeMap, HashMap, HashSet};

use envelope::{Timestamp, ids};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::anomaly;
use crate::event::RecordedEvent;
use crate::kinds::Kinds;
use crate::timeline::Timeline;

/// The anomalies of each kind that are remembered.
const ANOMALIES_MAX: usize = 100;

/// The summary of a flow's messages so far. It does not depend on the declarations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    events: u64,
    /// Those of them that record an operator's act. An older build's outline lacks it.
    #[serde(default)]
    acts: u64,
    /// The stream sequence of the first event of each name.
    firsts: BTreeMap<String, u64>,
    /// The same for the last. An older build's outline lacks it.
    #[serde(default)]
    lasts: BTreeMap<String, u64>,
    /// The number of events of each name about the flow's own key. An older build's outline lacks it.
    #[serde(default)]
    counts: BTreeMap<String, u64>,
    last_scheduled: Option<u64>,
    /// The stream sequence of the first event about the key that names the flow.
    first_of_own_key: Option<u64>,
    /// The time and stream sequence of the event that happened last, which ends the flow's duration.
    latest: Option<(i64, u64)>,
    last_sequence: u64,
    /// By service and spelling of the flow's own key: the numbers that were seen, as sorted, inclusive ranges.
    numbers: BTreeMap<String, BTreeMap<String, Vec<(u64, u64)>>>,
    /// Causes that have not been seen, each with the name of its effect.
    missing_causes: BTreeMap<Uuid, String>,
    /// Anomalies that no later message resolves.
    contradictions: Vec<String>,
}

impl Outline {
    /// Adds the flow's next messages, in the order of the stream.
    ///
    /// `earlier` has messages that were added before, in the same order. It must include those that `new` repeats, names as
    /// causes or publishes in another version.
    pub fn add(&mut self, earlier: &[RecordedEvent], new: &[RecordedEvent]) {
        let mut originals: HashMap<(Uuid, &str), &RecordedEvent> =
            earlier.iter().rev().map(|message| (identity(message), message)).collect();
        let mut seen: HashSet<Uuid> = earlier.iter().map(|message| message.metadata.id).collect();
        let occurrence = |message: &RecordedEvent| (message.metadata.occurrence(), message.qualified_name());
        let mut occurrences: HashSet<(Uuid, String)> = earlier.iter().map(occurrence).collect();
        for message in new {
            if let Some(first) = originals.get(&identity(message)) {
                if first.fingerprint != message.fingerprint {
                    self.note(anomaly::conflict(
                        &first.qualified_name(),
                        first.stream_sequence,
                        message.stream_sequence,
                    ));
                }
                continue;
            }
            originals.insert(identity(message), message);
            seen.insert(message.metadata.id);
            self.missing_causes.remove(&message.metadata.id);
            self.add_number(message);
            if occurrences.insert(occurrence(message)) {
                self.add_event(message);
                if let Some(gave_up) = anomaly::gave_up(message).filter(|it| !self.contradictions.contains(it)) {
                    self.note(gave_up);
                }
                let cause = message.metadata.causation_id;
                let missing = cause.filter(|cause| !seen.contains(cause) && !message.may_lack_cause());
                if let Some(cause) = missing.filter(|_| self.missing_causes.len() < ANOMALIES_MAX) {
                    self.missing_causes.insert(cause, message.qualified_name());
                }
            }
        }
    }

    /// The flow's events, without duplicates and further versions.
    pub fn event_count(&self) -> u64 {
        self.events
    }

    /// How many of those record an operator's act.
    pub fn act_count(&self) -> u64 {
        self.acts
    }

    /// The stream sequence of the last event.
    pub fn last_sequence(&self) -> u64 {
        self.last_sequence
    }

    /// The stream sequences of the events that decide the flow's state, name and duration.
    pub fn milestones(&self) -> Vec<u64> {
        let others = [
            self.first_of_own_key,
            self.last_scheduled,
            self.latest.map(|(_, sequence)| sequence),
            Some(self.last_sequence),
        ];
        self.firsts.values().chain(self.lasts.values()).copied().chain(others.into_iter().flatten()).collect()
    }

    /// Whether an event that the flow's steps name, or at which it rests, has occurred more than once. Its parts can
    /// then be matched only on all events.
    pub fn has_parts(&self, kinds: &Kinds) -> bool {
        let repeated = || self.firsts.iter().filter(|(event, first)| self.lasts.get(*event) != Some(first));
        let mut begun = self.firsts.keys().filter_map(|event| kinds.begun_by(event));
        begun.any(|kind| repeated().any(|(event, _)| kind.has_step_with(event) || kind.rests.contains(event)))
    }

    /// The whole flow's state and anomalies, with the events of `sample` only.
    ///
    /// The sample must have the [milestones](Self::milestones), and may have any other messages up to the last event. If the
    /// flow [has parts](Self::has_parts), only those in the sample are judged. Events of other flows count as in
    /// [`Timeline::of`].
    pub fn timeline(
        &self,
        flow_id: Uuid,
        sample: Vec<RecordedEvent>,
        kinds: &Kinds,
        now: Timestamp,
    ) -> Option<Timeline> {
        let elsewhere = Vec::from_iter(sample.iter().filter(|it| it.metadata.correlation_id != flow_id).cloned());
        let timeline = Timeline::of(flow_id, sample, kinds, now)?;
        // The sample may lack the reopening between two earlier ends, so only the latest round is judged.
        let mut anomalies = Vec::from_iter(anomaly::several_ends(&timeline.ended_with));
        if let Some(kind) = timeline.kind_in(kinds) {
            let count_of = |event: &str| self.counts.get(event).copied().unwrap_or_default();
            let repeated = |end: &String| anomaly::repeated_end(kind, end, count_of(end), count_of);
            anomalies.extend(kind.flow.terminal.iter().filter_map(repeated));
        }
        anomalies.extend(self.contradictions.iter().cloned());
        anomalies.extend(self.missing_causes.iter().map(|(cause, event)| anomaly::missing_cause(event, *cause)));
        for (service, keys) in &self.numbers {
            for (key, ranges) in keys {
                let gaps = |pair: &[(u64, u64)]| anomaly::gaps(service, key, pair[0].1 + 1, pair[1].0 - 1, &elsewhere);
                anomalies.extend(ranges.windows(2).flat_map(gaps));
            }
        }
        Some(Timeline { anomalies, ..timeline })
    }

    fn add_event(&mut self, event: &RecordedEvent) {
        let sequence = event.stream_sequence;
        self.events += 1;
        self.last_sequence = sequence;
        self.firsts.entry(event.qualified_name()).or_insert(sequence);
        self.lasts.insert(event.qualified_name(), sequence);
        if event.metadata.is_scheduled() {
            self.last_scheduled = Some(sequence);
        }
        if protocol::act::is_record(&event.metadata) {
            self.acts += 1;
        } else {
            self.latest = self.latest.max(Some((event.metadata.time.unix_millis(), sequence)));
        }
        if is_about_own_key(event) {
            self.first_of_own_key.get_or_insert(sequence);
            *self.counts.entry(event.qualified_name()).or_default() += 1;
        }
    }

    fn add_number(&mut self, message: &RecordedEvent) {
        let service = message.service();
        let number = message.metadata.sequence;
        if number == 0 || !is_about_own_key(message) {
            return;
        }
        let ranges =
            self.numbers.entry(service.to_owned()).or_default().entry(message.metadata.key.clone()).or_default();
        let at = ranges.partition_point(|(_, last)| *last < number);
        if ranges.get(at).is_some_and(|(first, _)| *first <= number) {
            self.note(anomaly::repeated_number(service, number));
            return;
        }
        ranges.insert(at, (number, number));
        ranges.dedup_by(|next, range| {
            let is_adjacent = range.1 + 1 == next.0;
            if is_adjacent {
                range.1 = next.1;
            }
            is_adjacent
        });
        // Beyond the limit, the newest gap is forgotten.
        if ranges.len() > ANOMALIES_MAX + 1
            && let Some((_, last)) = ranges.pop()
        {
            ranges[ANOMALIES_MAX].1 = last;
        }
    }

    fn note(&mut self, contradiction: String) {
        if self.contradictions.len() < ANOMALIES_MAX {
            self.contradictions.push(contradiction);
        }
    }
}

fn identity(message: &RecordedEvent) -> (Uuid, &str) {
    (message.metadata.id, &message.metadata.source)
}

fn is_about_own_key(message: &RecordedEvent) -> bool {
    ids::is_flow_of(message.metadata.correlation_id, &message.metadata.key)
}
