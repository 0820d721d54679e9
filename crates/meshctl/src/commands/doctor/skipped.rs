//! Finds the events that a service has acknowledged without a declared subscriber, as a replica of an older release does.
//!
//! Every delivery that is acknowledged leaves a record, also one that is parked. So an event below the consumer's acknowledgement
//! floor, of which `explain` knows nothing, was skipped.

use std::collections::{BTreeMap, HashSet};
use std::ops::RangeInclusive;

use ::control::endpoint::Endpoint;
use ::control::explain::{ExplainRequest, Explained};
use async_nats::jetstream::consumer::DeliverPolicy;
use cli_base::output::Escaped;
use client::broker::Broker;
use client::jetstream::ConsumerInfo;
use client::reader::Scan;
use client::{STREAM, control};
use flows::RecordedEvent;
use nats_rules::DeclaredSubscriber;
use serde_json::json;
use streams::rewind;
use uuid::Uuid;

use super::{Check, Finding, State};

/// How many of an added subscriber's first events are compared. They cover its rollout.
const FIRST_EVENTS: usize = 5_000;
/// How many of the last acknowledged stream sequences are compared for every subscriber. They cover a recent rollback.
const LAST_SEQUENCES: u64 = 2_000;
/// The events in one request. A service without a database makes a lookup for each of them and each subscriber.
const ASKED_AT_ONCE: usize = 100;

/// The part of the stream that a consumer has acknowledged.
struct Acknowledged<'a> {
    broker: &'a Broker,
    service: &'a str,
    /// The first stream sequence that is still stored.
    oldest: u64,
    /// The consumer's first stream sequence, if its configuration tells.
    beginning: Option<u64>,
    /// The first of the [`LAST_SEQUENCES`], and their events.
    recent: (u64, Vec<RecordedEvent>),
}

/// The result for one subscriber.
struct Compared {
    count: usize,
    /// In stream order, with one version of each.
    skipped: Vec<RecordedEvent>,
    /// The part that was left out, as words that follow the subscriber's name.
    unchecked: Option<String>,
}

/// Returns a check that says what was compared, and one for each subscriber that has missed events.
pub(super) async fn check(broker: &Broker, info: &ConsumerInfo, can_explain: impl Fn(&str) -> bool) -> Vec<Check> {
    if info.subscribers().is_empty() {
        return Vec::new();
    }
    let name = format!("acknowledged events of {}", info.name);
    match compare_all(broker, info, can_explain).await {
        Ok((detail, findings)) => [vec![Check::ok(name, detail)], findings].concat(),
        Err(error) => {
            vec![Check::skipped(Finding::SkippedEventsUnknown, name, format!("cannot be compared: {error:#}"))]
        }
    }
}

async fn compare_all(
    broker: &Broker,
    info: &ConsumerInfo,
    can_explain: impl Fn(&str) -> bool,
) -> anyhow::Result<(String, Vec<Check>)> {
    let acknowledged = Acknowledged::read(broker, info).await?;
    let (mut count, mut findings) = (0, Vec::new());
    let mut unchecked: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, subscriber) in info.subscribers() {
        let compared = match can_explain(&name) {
            true => acknowledged.compare(&name, &subscriber).await?,
            false => Compared::nothing("while a replica lacks it"),
        };
        count += compared.count;
        findings.extend(compared.finding(&info.name, &name, &subscriber));
        if let Some(part) = compared.unchecked {
            unchecked.entry(part).or_default().push(name);
        }
    }
    let mut detail = format!("{count} deliveries were compared with the service's records");
    if !unchecked.is_empty() {
        let parts = Vec::from_iter(unchecked.iter().map(|(part, names)| format!("{} {part}", names.join(", "))));
        detail += &format!(
            ", of the last {LAST_SEQUENCES} stream sequences and an added subscriber's first {FIRST_EVENTS} events; \
             not checked: {}",
            parts.join("; ")
        );
    }
    Ok((detail, findings))
}

impl<'a> Acknowledged<'a> {
    async fn read(broker: &'a Broker, info: &'a ConsumerInfo) -> anyhow::Result<Self> {
        let stream = broker.stream_info(STREAM).await.map_err(|error| error.during("cannot read the stream"))?;
        let beginning = rewind::beginning(broker, &info.config).await.ok().flatten();
        let floor = info.settled_sequence();
        let first = floor.saturating_sub(LAST_SEQUENCES) + 1;
        let recent = (first, events(broker, "evt.>", first..=floor, usize::MAX).await?);
        Ok(Self { broker, service: &info.name, oldest: stream.state.first_seq, beginning, recent })
    }

    async fn compare(&self, name: &str, subscriber: &DeclaredSubscriber) -> anyhow::Result<Compared> {
        let Some(start) = subscriber.since.max(self.beginning) else {
            return Ok(Compared::nothing("at all, since the consumer's first event is not known"));
        };
        let (recent_start, recent) = &self.recent;
        let (mut owed, mut left_out) = (Vec::new(), start.max(self.oldest)..=recent_start - 1);
        if subscriber.since.is_some_and(|since| since >= self.oldest) {
            let filter = format!("evt.{}.>", subscriber.event);
            owed = events(self.broker, &filter, left_out.clone(), FIRST_EVENTS).await?;
            let read_to = owed.get(FIRST_EVENTS - 1).map_or(*left_out.end(), |last| last.stream_sequence);
            left_out = read_to + 1..=*left_out.end();
        }
        owed.extend(recent.iter().filter(|event| event.stream_sequence >= start).cloned());
        let mut occurrences = HashSet::new();
        owed.retain(|RecordedEvent { metadata, .. }| {
            metadata.event_type.qualified_name() == subscriber.event
                && subscriber.majors.contains(&metadata.event_type.major)
                && occurrences.insert(metadata.occurrence())
        });
        let (count, recorded) = (owed.len(), self.recorded(name, &owed).await?);
        owed.retain(|event| !recorded.contains(&event.metadata.occurrence()));
        let unchecked =
            (!left_out.is_empty()).then(|| format!("from stream sequence {} to {}", left_out.start(), left_out.end()));
        Ok(Compared { count, skipped: owed, unchecked })
    }

    /// The occurrences among `events` whose delivery to the subscriber the service knows, in any state.
    async fn recorded(&self, subscriber: &str, events: &[RecordedEvent]) -> anyhow::Result<HashSet<Uuid>> {
        let mut recorded = HashSet::new();
        for events in events.chunks(ASKED_AT_ONCE) {
            let events = events.iter().map(|event| event.metadata.occurrence()).collect();
            let question = json!(ExplainRequest { events, ..ExplainRequest::default() });
            let answer = control::ask_for::<Explained>(self.broker, self.service, Endpoint::Explain.name(), &question);
            let deliveries = answer.await.map_err(|error| error.during(self.service))?.deliveries;
            recorded.extend(deliveries.iter().filter(|it| it.subscriber == subscriber).map(|it| it.event_id));
        }
        Ok(recorded)
    }
}

/// Reads at most `most` events within these stream sequences.
async fn events(
    broker: &Broker,
    filter: &str,
    sequences: RangeInclusive<u64>,
    most: usize,
) -> anyhow::Result<Vec<RecordedEvent>> {
    let mut events = Vec::new();
    if sequences.is_empty() {
        return Ok(events);
    }
    let start = DeliverPolicy::ByStartSequence { start_sequence: *sequences.start() };
    let mut scan = Scan::open(broker, filter, start).await?;
    while events.len() < most
        && let Some(message) = scan.next().await?
        && message.info().is_ok_and(|info| info.stream_sequence <= *sequences.end())
    {
        // A message without an envelope has no id to ask about.
        events.extend(RecordedEvent::read(&message).ok().map(RecordedEvent::without_body));
    }
    Ok(events)
}

impl Compared {
    fn nothing(why: &str) -> Self {
        Self { count: 0, skipped: Vec::new(), unchecked: Some(why.to_owned()) }
    }

    /// Without `since`, the events may be older than the subscriber, so they are only a warning.
    fn finding(&self, service: &str, name: &str, subscriber: &DeclaredSubscriber) -> Option<Check> {
        let (first, last) = (self.skipped.first()?, self.skipped.last()?);
        let (state, when) = match subscriber.since {
            Some(_) => (State::Failed, "after it was declared"),
            None => (State::Warning, "perhaps before it existed"),
        };
        let detail = format!(
            "{} events {} were acknowledged without it, {when}: from stream sequence {} (event {}) to {}",
            self.skipped.len(),
            subscriber.event,
            first.stream_sequence,
            first.metadata.id,
            last.stream_sequence
        );
        let remedy = format!(
            "to deliver them, once no replica of an older release runs: `meshctl streams rewind {service} --to {}`",
            first.stored_at
        );
        let name = format!("skipped events of {service}/{}", Escaped(name));
        Some(Check { state, ..Check::warning(Finding::EventsSkipped, name, detail, remedy) })
    }
}
