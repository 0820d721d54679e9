//! `flows list`: recent flows and their states.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use clap::Args;
use envelope::Timestamp;
use flows::{Expected, FlowState, Kinds, Parts, Tally, Timeline, display_name};
use serde::Serialize;
use uuid::Uuid;

use super::scan::{self, Scanned, Since};
use super::unhandled::{self, Unhandled};
use crate::base::clock;
use crate::base::outcome::Outcome;
use crate::base::output::{Format, duration};
use crate::client::broker::Broker;

/// The default page size.
const PAGE: usize = 50;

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
    fact: Option<String>,
    /// Only flows in which this service published an event or has an outstanding step
    #[arg(long)]
    service: Option<String>,
}

/// The arguments of `flows list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    #[command(flatten)]
    selector: Selector,
    /// The number of flows on one page, newest first
    #[arg(long, value_name = "N", default_value_t = PAGE)]
    limit: usize,
    /// Continue before this stream sequence, which the previous page printed
    #[arg(long, value_name = "SEQUENCE")]
    before: Option<u64>,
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
pub(super) struct Summary {
    pub(super) flow_id: Uuid,
    /// The key that started the flow.
    key: String,
    kind: Option<String>,
    pub(super) state: FlowState,
    anomalous: bool,
    pub(super) started_at: Timestamp,
    /// The time from the flow's first event to its last.
    duration_ms: i64,
    /// The time since the flow's first event.
    age_ms: i64,
    facts: usize,
    first_sequence: u64,
    last_fact: Option<String>,
    expected: Vec<Expected>,
    /// How far its leading step with parts has come.
    #[serde(skip_serializing_if = "Option::is_none")]
    parts: Option<Tally>,
    #[serde(skip)]
    waiting_for: Option<Expected>,
    anomalies: Vec<String>,
    /// The number of parked or dead deliveries. `state` does not reflect them, because it is derived from the stream alone.
    dead_letters: usize,
}

impl List {
    pub(super) async fn run(self, broker: &Broker, kinds: &Kinds, format: Format) -> anyhow::Result<Outcome> {
        let now = clock::now();
        let scanned = scan::of_kinds(broker, kinds, self.selector.since.before(now), now).await?;
        let mut page = self.page(scanned, now);
        if !page.flows.is_empty() {
            page.count_dead_letters(unhandled::of_mesh(broker).await);
        }
        format.print(&page)?;
        Ok(Outcome::Yes)
    }

    fn page(&self, scanned: Scanned, now: Timestamp) -> Page {
        let Scanned { flows, as_of, begun_earlier } = scanned;
        let first_sequence = |flow: &Timeline| flow.facts.first().map_or(0, |event| event.stream_sequence);
        let mut flows: Vec<Timeline> = flows.into_iter().filter(|flow| self.selector.wants(flow)).collect();
        flows.sort_by_key(|flow| std::cmp::Reverse(first_sequence(flow)));
        flows.retain(|flow| self.before.is_none_or(|before| first_sequence(flow) < before));
        let next =
            (flows.len() > self.limit).then(|| flows.get(self.limit.saturating_sub(1)).map(first_sequence)).flatten();
        flows.truncate(self.limit);
        Page {
            as_of,
            flows: flows.iter().map(|flow| Summary::new(flow, now)).collect(),
            next,
            begun_earlier,
            uncounted: BTreeSet::new(),
        }
    }
}

impl Page {
    fn count_dead_letters(&mut self, unhandled: Unhandled) {
        self.uncounted = unhandled.uncounted;
        let mut counts: HashMap<Uuid, usize> = HashMap::new();
        for flow_id in unhandled.by_service.values().flatten().filter_map(|letter| letter.flow_id) {
            *counts.entry(flow_id).or_default() += 1;
        }
        for flow in &mut self.flows {
            flow.dead_letters = counts.get(&flow.flow_id).copied().unwrap_or_default();
        }
    }
}

impl Selector {
    /// The selected flows.
    pub(crate) async fn flows(&self, broker: &Broker) -> anyhow::Result<Vec<Timeline>> {
        let now = clock::now();
        let mut flows = scan::since(broker, self.since.before(now), now).await?.flows;
        flows.retain(|flow| self.wants(flow));
        Ok(flows)
    }

    fn wants(&self, flow: &Timeline) -> bool {
        let of_service = |service: &String| {
            flow.facts.iter().any(|event| event.service == *service)
                || flow.expected.iter().any(|step| step.owner == *service)
        };
        let has = |name: &String| {
            flow.facts
                .iter()
                .any(|event| event.qualified_name() == name || display_name(event.qualified_name()) == *name)
        };
        (self.state.is_empty() || self.state.contains(&flow.state))
            && (!self.anomalous || !flow.anomalies.is_empty())
            && self.fact.as_ref().is_none_or(has)
            && self.service.as_ref().is_none_or(of_service)
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--since {}", self.since.before(clock::now()))?;
        self.state.iter().try_for_each(|state| write!(f, " --state {state}"))?;
        self.fact.iter().try_for_each(|name| write!(f, " --type {name}"))?;
        self.service.iter().try_for_each(|service| write!(f, " --service {service}"))?;
        f.write_str(if self.anomalous { " --anomalous" } else { "" })
    }
}

impl Summary {
    pub(super) fn new(flow: &Timeline, now: Timestamp) -> Self {
        let parts = flow.parts();
        let leading = Parts::leading(&parts);
        Self {
            flow_id: flow.flow_id,
            key: flow.name(),
            kind: flow.kind.clone(),
            state: flow.state,
            anomalous: !flow.anomalies.is_empty(),
            started_at: flow.started_at,
            duration_ms: flow.duration_ms,
            age_ms: now.unix_millis() - flow.started_at.unix_millis(),
            facts: flow.facts.len(),
            first_sequence: flow.facts.first().map_or(0, |event| event.stream_sequence),
            last_fact: flow.facts.last().map(|event| event.qualified_name().to_owned()),
            expected: flow.expected.clone(),
            parts: leading.map(|parts| parts.tally),
            waiting_for: leading.map(|parts| &parts.step).or(flow.expected.first()).cloned(),
            anomalies: flow.anomalies.clone(),
            dead_letters: 0,
        }
    }

    fn waits_for(&self) -> String {
        let Some(step) = &self.waiting_for else { return String::new() };
        let events: Vec<String> = step.expect.iter().map(|event| display_name(event)).collect();
        let parts = self.parts.map(|tally| format!(", {tally}")).unwrap_or_default();
        format!("waits for {} of {}{parts}", events.join(" or "), step.owner)
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&terminal::table("", self.flows.iter().map(|flow| [flow.key.clone(), flow.to_string()])))?;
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
        let last = self.last_fact.as_deref().map(display_name).unwrap_or_default();
        let odd = if self.anomalous { ", anomalous" } else { "" };
        let dead = match self.dead_letters {
            0 => String::new(),
            1 => ", 1 dead letter".to_owned(),
            more => format!(", {more} dead letters"),
        };
        let line = format!(
            "{:<12}  {:>10}  {} events, last {last}{odd}{dead}  {}",
            self.state,
            duration(time),
            self.facts,
            self.waits_for()
        );
        f.write_str(line.trim_end())
    }
}
