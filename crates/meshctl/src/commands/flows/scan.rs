//! Reads all flows in a time window from the stream.

mod passes;

use async_nats::jetstream::consumer::DeliverPolicy;
use cli_base::clock;
use cli_base::output::{Progress, say};
use client::broker::Broker;
use client::reader::{self, Scan};
use envelope::{Timestamp, ids};
use flows::sorted::Sorted;
use flows::{Kinds, RecordedEvent, Timeline, TimelineEvent};
use uuid::Uuid;

use super::batch::Batch;
use passes::Passes;

/// A window with at most this many events is read once, as one batch. An event and its timeline take 1.2 KB.
const ONE_PASS_MAX: u64 = 50_000;
/// The most events that are held while their flows are incomplete, at about 0.6 KB each.
const HELD_MAX: usize = 200_000;
const BATCH_EVENTS: usize = 10_000;
/// The most flows in a window. Their table then takes 100 MiB.
const FLOWS_MAX: usize = 3_500_000;

/// Reads the flows that have an event in a window, in batches.
pub(super) struct Scanner<'a> {
    broker: &'a Broker,
    kinds: &'a Kinds,
    pub(super) since: Timestamp,
    /// The last stream sequence that is read.
    pub(super) as_of: u64,
    /// All events of a small window.
    whole: Sorted,
    passes: Passes,
    pass: Option<Pass>,
}

impl<'a> Scanner<'a> {
    /// Makes the first pass.
    pub(super) async fn open(broker: &'a Broker, kinds: &'a Kinds, mut since: Timestamp) -> anyhow::Result<Self> {
        'window: loop {
            let mut pass = Pass::open(broker, DeliverPolicy::ByStartTime { start_time: since.as_offset() }).await?;
            let mut whole = Sorted::default();
            let mut passes = Passes::new(HELD_MAX);
            while let Some(event) = pass.next().await? {
                if pass.scan.total() <= ONE_PASS_MAX {
                    whole.add(kinds, event);
                } else if passes.flows() < FLOWS_MAX {
                    passes.count(kinds, &event);
                } else {
                    since = pass.later_start(event.stored_at);
                    say(format_args!("without an observer, {FLOWS_MAX} flows can be read: starting at {since}"));
                    continue 'window;
                }
            }
            return Ok(Self { broker, kinds, since, as_of: pass.sequence, whole, passes, pass: None });
        }
    }

    /// The next flows, as of `now`.
    pub(super) async fn next(&mut self, now: Timestamp) -> anyhow::Result<Option<Batch>> {
        if !self.whole.flows.is_empty() {
            return Ok(Some(Batch::new(std::mem::take(&mut self.whole), self.kinds, now)));
        }
        while self.passes.ready() < BATCH_EVENTS {
            let Some(pass) = &mut self.pass else {
                let Some(start_sequence) = self.passes.next_pass() else { break };
                self.pass = Some(Pass::open(self.broker, DeliverPolicy::ByStartSequence { start_sequence }).await?);
                continue;
            };
            match pass.next().await? {
                Some(event) if event.stream_sequence <= self.as_of => self.passes.add(event),
                _ => self.pass = None,
            }
        }
        Ok((self.passes.ready() > 0).then(|| Batch::new(self.passes.take(self.kinds), self.kinds, now)))
    }
}

/// One reading of the stream.
struct Pass {
    scan: Scan,
    progress: Progress,
    read: u64,
    /// The stream sequence of the last message that was read.
    sequence: u64,
    /// When the first event was stored.
    first_at: Option<Timestamp>,
}

impl Pass {
    async fn open(broker: &Broker, start: DeliverPolicy) -> anyhow::Result<Self> {
        let scan = Scan::open(broker, "evt.>", start).await?;
        Ok(Self {
            progress: Progress::new("reading the stream", scan.total()),
            scan,
            read: 0,
            sequence: 0,
            first_at: None,
        })
    }

    /// The next event of any flow, without its body.
    async fn next(&mut self) -> anyhow::Result<Option<RecordedEvent>> {
        while let Some(message) = self.scan.next().await? {
            self.sequence = message.info().map_or(self.sequence, |info| info.stream_sequence);
            self.read += 1;
            self.progress.at(self.read);
            // A message without an envelope belongs to no flow.
            if let Ok(event) = RecordedEvent::read(&message)
                && !event.is_probe()
            {
                self.first_at.get_or_insert(event.stored_at);
                return Ok(Some(event.without_body()));
            }
        }
        Ok(None)
    }

    /// The start of a window that ends now, and is a quarter shorter than the time that was read until `reached`.
    fn later_start(&self, reached: Timestamp) -> Timestamp {
        let covered = reached.as_offset() - self.first_at.unwrap_or(reached).as_offset();
        Timestamp::from_offset(clock::now().as_offset() - covered * 0.75_f64)
    }
}

/// The part of the stream that was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) start: Timestamp,
    pub(super) is_whole_stream: bool,
    /// The time before which the stream has dropped its events, if it has dropped any.
    pub(super) expired_before: Option<Timestamp>,
}

impl Window {
    pub(super) async fn of(broker: &Broker, start: Timestamp) -> anyhow::Result<Self> {
        let state = reader::stream_state(broker).await?;
        let oldest = state.first_ts.filter(|_| state.messages > 0).unwrap_or_else(clock::now);
        Ok(Self { start, is_whole_stream: oldest >= start, expired_before: (state.first_seq > 1).then_some(oldest) })
    }

    /// Whether the flow lacks its entry event because it began before the window.
    pub(super) fn begins_after(&self, flow: &Timeline, kinds: &Kinds) -> bool {
        began_before(flow, kinds, self.start, !self.is_whole_stream)
    }

    /// Whether the flow lacks its entry event because that has expired, so that no wider window would have it.
    pub(super) fn has_lost_beginning_of(&self, flow: &Timeline, kinds: &Kinds) -> bool {
        self.is_whole_stream && self.expired_before.is_some_and(|time| began_before(flow, kinds, time, true))
    }
}

/// Whether a flow has no entry event, and began before `time`. `had_events` says whether any were stored by then.
fn began_before(flow: &Timeline, kinds: &Kinds, time: Timestamp, had_events: bool) -> bool {
    let is_earlier = |id: Uuid| {
        let made = i64::try_from(ids::millis(id)).unwrap_or(i64::MAX);
        matches!(id.get_version_num(), 7 | 8).then_some(made < time.unix_millis())
    };
    // A time-ordered flow id decides. Otherwise, a reaction's id has the time of the request that caused it, and a
    // later request, such as a webhook or an operator's act, is recognised by being part of a declared flow.
    let is_sequel = |first: &TimelineEvent| match first.caused_by {
        Some(cause) => is_earlier(first.occurrence_id).unwrap_or(true) || is_earlier(cause).unwrap_or(false),
        None => first.is_act() || kinds.mentions(first.qualified_name()),
    };
    flow.kind.is_none()
        && is_earlier(flow.flow_id).unwrap_or_else(|| had_events && flow.events.first().is_some_and(is_sequel))
}
