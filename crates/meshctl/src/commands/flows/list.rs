//! `flows list`: recent flows, their states and what they wait for.

mod search;

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use clap::Args;
use clap::builder::PossibleValuesParser;
use cli_base::clock;
use cli_base::outcome::Outcome;
use cli_base::output::{Format, duration, say};
use client::broker::Broker;
use client::declarations::Declarations;
use envelope::Timestamp;
use flows::index::Filter;
use flows::links::Links;
use flows::{Expected, FlowState, Parts, Since, Tally, Timeline, Verdict, Wait, Waits, display_name, is_dead_letter};
use serde::Serialize;
use uuid::Uuid;

use super::index::Index;
use super::unhandled::{self, Unhandled};
use super::waiting::{Liveness, Seen};
use search::{Bounds, Search, Selection, Starters};

/// The default page size.
const PAGE: usize = 50;

/// Says why `flows stuck` may report more flows than have that state.
const BEYOND_STUCK: &str = "`meshctl flows stuck` checks flows of any age. It also reports flows that are late, wait for a \
                            paused or stopped subscriber, or have gone on beside a dead letter";

/// The filters that select flows.
#[derive(Debug, Clone, Args)]
pub(crate) struct Selector {
    /// Only flows that started since then: 15m, 2h, 7d, or an instant like 2026-01-31T09:30:00Z
    #[arg(long, value_name = "TIME", default_value = "1h")]
    since: Since,
    /// Only flows in this state; may be repeated
    #[arg(long, value_enum, value_name = "STATE")]
    state: Vec<FlowState>,
    /// Only flows with an anomaly
    #[arg(long)]
    anomalous: bool,
    /// Only flows with this event: OrderCancelled, or orders.order_cancelled
    #[arg(long = "type", value_name = "EVENT")]
    event_type: Option<String>,
    /// Only flows in which this service published an event, or that wait for it
    #[arg(long)]
    service: Option<String>,
    /// Only open flows that wait for this
    #[arg(long, value_name = "CODE", value_parser = PossibleValuesParser::new(Wait::codes()))]
    cause: Option<String>,
}

/// The arguments of `flows list`.
#[derive(Debug, Clone, Args)]
pub(crate) struct List {
    #[command(flatten)]
    selector: Selector,
    /// The number of flows on one page, newest first
    #[arg(long, value_name = "N", default_value_t = PAGE)]
    limit: usize,
    /// Continue before this stream sequence, which the previous page printed
    #[arg(long, value_name = "SEQUENCE")]
    before: Option<u64>,
}

/// A flow, with its waits if it is open and the services were asked. Its state is the one that these give.
#[derive(Debug)]
struct Selected {
    timeline: Timeline,
    waits: Option<Waits>,
}

/// One page of flows.
#[derive(Debug, Serialize)]
struct Page {
    /// The last stream sequence that was read.
    as_of: u64,
    flows: Vec<Summary>,
    /// The `--before` value for the next page.
    next: Option<u64>,
    /// The number of flows that have events in the time window but began before it.
    begun_earlier: usize,
    /// Services whose dead letters could not be counted, or only in part.
    uncounted: BTreeSet<String>,
}

/// One row of the list.
#[derive(Debug, Serialize)]
struct Summary {
    flow_id: Uuid,
    /// The key that started the flow.
    key: String,
    kind: Option<String>,
    state: FlowState,
    anomalous: bool,
    started_at: Timestamp,
    /// The time from the flow's first event to its last.
    duration_ms: i64,
    /// The time since the flow's first event.
    age_ms: i64,
    #[serde(rename = "facts")]
    events: usize,
    first_sequence: u64,
    #[serde(rename = "last_fact")]
    last_event: Option<String>,
    expected: Vec<Expected>,
    /// How far its leading step with parts has come.
    #[serde(skip_serializing_if = "Option::is_none")]
    parts: Option<Tally>,
    verdict: Verdict,
    waits: Vec<Wait>,
    /// The flow that has started it last.
    #[serde(skip_serializing_if = "Option::is_none")]
    started_by: Option<Uuid>,
    /// That flow's key, or its id if it began before the window.
    #[serde(skip)]
    starter: Option<String>,
    /// The flows that it has started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    started: Vec<Uuid>,
    anomalies: Vec<String>,
    /// The number of its dead letters. Even a flow that has ended can have one.
    dead_letters: usize,
}

impl List {
    pub(super) async fn run(
        self,
        broker: &Broker,
        declarations: &Declarations,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let mut unhandled = unhandled::of_mesh(broker).await;
        let now = clock::now();
        let index = Index::open(broker).await;
        // One more flow shows that there is a next page.
        let bounds = Bounds { before: self.before.unwrap_or(u64::MAX), limit: self.limit.saturating_add(1), now };
        let summarise = |selected: Vec<Selected>, links: &Links, starters: &Starters| {
            unhandled.assign_to(selected.iter().map(|it| &it.timeline), links);
            selected.into_iter().map(|it| Summary::new(it, links, starters, now)).collect()
        };
        let search = Search { selector: &self.selector, broker, declarations, bounds, asks_services: true };
        let Selection { flows, as_of, begun_earlier } = search.run(index.as_ref(), summarise).await?;
        let has_more = flows.len() > self.limit;
        let flows: Vec<Summary> = flows.into_values().rev().take(self.limit).collect();
        let next = flows.last().filter(|_| has_more).map(|flow| flow.first_sequence);
        if flows.is_empty() {
            unhandled = Unhandled::default();
        }
        let mut page = Page { as_of, flows, next, begun_earlier, uncounted: BTreeSet::new() };
        page.count_dead_letters(unhandled);
        format.print(&page)?;
        if format != Format::Json && self.selector.state.contains(&FlowState::Stuck) {
            say(BEYOND_STUCK);
        }
        Ok(Outcome::Yes)
    }
}

pub(crate) fn first_sequence(flow: &Timeline) -> u64 {
    flow.events.first().map_or(0, |event| event.stream_sequence)
}

impl Page {
    fn count_dead_letters(&mut self, unhandled: Unhandled) {
        self.uncounted = unhandled.uncounted;
        let mut counts: HashMap<Uuid, usize> = HashMap::new();
        let letters = unhandled.by_service.values().flatten().filter(|it| is_dead_letter(&it.state, &it.reason));
        for flow_id in letters.filter_map(|letter| letter.flow_id) {
            *counts.entry(flow_id).or_default() += 1;
        }
        for flow in &mut self.flows {
            flow.dead_letters = counts.get(&flow.flow_id).copied().unwrap_or_default();
        }
    }
}

impl Selector {
    /// The selected flows, mapped by `keep`, oldest first. The timelines have no bodies.
    pub(crate) async fn flows<T>(
        &self,
        broker: &Broker,
        index: Option<&Index<'_>>,
        declarations: &Declarations,
        mut keep: impl FnMut(Timeline) -> T,
    ) -> anyhow::Result<Vec<T>> {
        let bounds = Bounds { before: u64::MAX, limit: usize::MAX, now: clock::now() };
        let search = Search { selector: self, broker, declarations, bounds, asks_services: self.needs_waits() };
        let selection = search.run(index, |selected, _, _| selected.into_iter().map(|it| keep(it.timeline)).collect());
        Ok(selection.await?.flows.into_values().collect())
    }

    /// The states that a flow may have before the services are asked.
    fn states(&self) -> impl Iterator<Item = FlowState> {
        FlowState::ALL.into_iter().filter(|state| {
            let may_become = |wanted: &FlowState| wanted == state || wanted.is_open() && state.is_open();
            (self.state.is_empty() || self.state.iter().any(may_become)) && (self.cause.is_none() || state.is_open())
        })
    }

    fn filter(&self, now: Timestamp) -> Filter {
        let is_overdue = |state: &FlowState| matches!(state, FlowState::Late | FlowState::Stuck);
        Filter {
            since: self.since.before(now),
            includes_earlier: false,
            states: self.states().map(|state| state.to_string()).collect(),
            anomalous: self.anomalous,
            event: self.event_type.clone(),
            may_skip_resting: !self.state.is_empty() && self.state.iter().all(is_overdue),
            covering_events: BTreeSet::new(),
        }
    }

    /// Whether the selection depends on the services' replies. They can change one open state into another.
    fn needs_waits(&self) -> bool {
        self.cause.is_some() || self.service.is_some() || self.state.iter().any(|state| state.is_open())
    }

    /// Whether the events of a flow allow it to be selected. They decide, unless the selection [needs
    /// waits](Self::needs_waits).
    fn may_want(&self, flow: &Timeline) -> bool {
        let has = |name: &String| {
            flow.events
                .iter()
                .any(|event| event.qualified_name() == name || display_name(event.qualified_name()) == *name)
        };
        self.states().any(|state| state == flow.state)
            && (!self.anomalous || !flow.anomalies.is_empty())
            && self.event_type.as_ref().is_none_or(has)
    }

    /// Asks what the open flows wait for, and applies the filters that depend on it.
    async fn by_waits(
        &self,
        broker: &Broker,
        flows: Vec<Timeline>,
        seen: &Seen<'_>,
        liveness: &mut Liveness,
    ) -> anyhow::Result<Vec<Selected>> {
        let (open, closed): (Vec<Timeline>, Vec<Timeline>) = flows.into_iter().partition(|flow| flow.state.is_open());
        let all_waits = seen.waits_with(broker, &open, liveness).await?;
        let mut selected: Vec<Selected> =
            closed.into_iter().map(|timeline| Selected { timeline, waits: None }).collect();
        for (timeline, waits) in open.into_iter().zip(all_waits) {
            selected.push(Selected { timeline: Timeline { state: waits.state, ..timeline }, waits: Some(waits) });
        }
        selected.retain(|flow| self.wants(flow));
        Ok(selected)
    }

    fn wants(&self, Selected { timeline, waits }: &Selected) -> bool {
        let waits = || waits.iter().flat_map(|it| &it.waits);
        let of_service = |service: &String| {
            timeline.events.iter().any(|event| event.service == *service)
                || timeline.expected.iter().any(|step| step.owner == *service)
                || waits().any(|wait| wait.service() == service)
        };
        (self.state.is_empty() || self.state.contains(&timeline.state))
            && self.service.as_ref().is_none_or(of_service)
            && self.cause.as_ref().is_none_or(|cause| waits().any(|wait| wait.code() == cause))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--since {}", self.since.before(clock::now()))?;
        self.state.iter().try_for_each(|state| write!(f, " --state {state}"))?;
        self.event_type.iter().try_for_each(|name| write!(f, " --type {name}"))?;
        self.service.iter().try_for_each(|service| write!(f, " --service {service}"))?;
        self.cause.iter().try_for_each(|cause| write!(f, " --cause {cause}"))?;
        f.write_str(if self.anomalous { " --anomalous" } else { "" })
    }
}

impl Summary {
    fn new(selected: Selected, links: &Links, starters: &Starters, now: Timestamp) -> Self {
        let Selected { timeline: flow, waits } = selected;
        let mut events = flow.events.iter().filter(|event| !event.is_act());
        let started_by = links.starters(flow.flow_id).last().map(|link| link.started_by);
        Self {
            flow_id: flow.flow_id,
            key: flow.name(),
            kind: flow.kind.clone(),
            state: flow.state,
            anomalous: !flow.anomalies.is_empty(),
            started_at: flow.started_at,
            duration_ms: flow.duration_ms,
            age_ms: now.unix_millis() - flow.started_at.unix_millis(),
            events: events.clone().count(),
            first_sequence: first_sequence(&flow),
            last_event: events.next_back().map(|event| event.qualified_name().to_owned()),
            expected: flow.expected.clone(),
            parts: Parts::leading(&flow.parts()).map(|parts| parts.tally),
            verdict: waits.as_ref().map_or(Verdict::Closed, |it| it.verdict),
            waits: waits.map(|it| it.waits).unwrap_or_default(),
            started_by,
            starter: started_by.map(|id| starters.get(&id).cloned().unwrap_or_else(|| id.to_string())),
            started: links.started(flow.flow_id).iter().map(|link| link.flow_id).collect(),
            anomalies: flow.anomalies.clone(),
            dead_letters: 0,
        }
    }

    /// Its main wait in a few words. `flows show` has the details, such as errors.
    fn waits_for(&self) -> String {
        let Some(wait) = self.waits.first() else { return String::new() };
        let events: Vec<String> = wait.expect().iter().map(|event| display_name(event)).collect();
        let parts = self.parts.map(|tally| format!(", {tally}")).unwrap_or_default();
        let code = wait.code();
        match wait {
            Wait::Scheduled { .. } | Wait::Linked { .. } => wait.to_string(),
            Wait::Request { .. } => format!("waits for {wait}"),
            _ if events.is_empty() => format!("waits in {} ({code})", wait.service()),
            _ => format!("waits for {} of {}{parts} ({code})", events.join(" or "), wait.service()),
        }
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&cli_base::text::table("", self.flows.iter().map(|flow| [flow.key.clone(), flow.to_string()])))?;
        if self.flows.is_empty() {
            writeln!(f, "no such flow")?;
        }
        if self.flows.iter().any(|flow| flow.dead_letters > 0) {
            writeln!(f, "`meshctl dead list` shows the dead letters")?;
        }
        unhandled::uncounted(f, &self.uncounted)?;
        if self.begun_earlier > 0 {
            writeln!(f, "{} flows have events here and began before; --since shows them", self.begun_earlier)?;
        }
        self.next.iter().try_for_each(|next| writeln!(f, "there are more: --before {next}"))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = if self.state.is_open() { self.age_ms } else { self.duration_ms };
        let last = self.last_event.as_deref().map(display_name).unwrap_or_default();
        let mut remarks = Vec::from_iter(counted(self.events, "event").map(|events| format!("{events}, last {last}")));
        remarks.extend(self.starter.iter().map(|starter| format!("started by {starter}")));
        remarks.extend(counted(self.started.len(), "flow").map(|flows| format!("started {flows}")));
        if self.anomalous {
            remarks.push("anomalous".to_owned());
        }
        remarks.extend(counted(self.dead_letters, "dead letter"));
        let line = format!("{:<12}  {:>10}  {}  {}", self.state, duration(time), remarks.join(", "), self.waits_for());
        f.write_str(line.trim_end())
    }
}

/// `1 flow`, `2 flows`, or nothing for none.
fn counted(count: usize, noun: &str) -> Option<String> {
    match count {
        0 => None,
        1 => Some(format!("1 {noun}")),
        _ => Some(format!("{count} {noun}s")),
    }
}
