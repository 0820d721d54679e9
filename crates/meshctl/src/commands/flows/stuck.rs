//! `flows stuck`: groups the stuck flows by cause.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use clap::Args;
use contracts::catalogue::ServiceEntry;
use envelope::Timestamp;
use flows::{
    Blocker, Cause, Diagnoser, Evidence, FlowState, OpenPart, Tally, Timeline, Why, display_name, is_dead_letter,
};
use serde::Serialize;
use uuid::Uuid;

use super::evidence::{self, Replies};
use super::scan::{self, Scanned, Since};
use super::stopped::{self, Stopped};
use super::uncovered::{self, NAMED, Uncovered, is_uncovered, some_of};
use super::unhandled::{self, Unhandled};
use crate::base::clock;
use crate::base::outcome::Outcome;
use crate::base::output::{Escaped, Format, duration};
use crate::client::broker::Broker;
use crate::declarations::Declarations;

/// The arguments of `flows stuck`.
#[derive(Debug, Clone, Args)]
pub struct Stuck {
    /// Only flows that started since then: 15m, 2h, 7d, or an instant like 2026-01-31T09:30:00Z
    #[arg(long, value_name = "TIME", default_value = "24h")]
    pub(super) since: Since,
    /// Only this service's outstanding steps
    #[arg(long)]
    pub(super) service: Option<String>,
    /// Include open flows that are on time
    #[arg(long)]
    pub(super) open: bool,
}

/// The output of `flows stuck`.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The start of the time window. Flows that began earlier were not checked.
    since: Timestamp,
    /// The number of earlier flows that have an event in the window.
    begun_earlier: usize,
    as_of: u64,
    /// The number of stuck flows.
    flows: usize,
    groups: Vec<Group>,
    /// Flows whose state is unknown, grouped by the missing declaration.
    uncovered: Vec<Uncovered>,
    stopped: Vec<Stopped>,
    /// Services whose dead letters could not be read, or only in part.
    uncounted: BTreeSet<String>,
}

/// Flows that are stuck for the same cause.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Group {
    pub(super) service: String,
    /// Empty for dead letters that no open step explains.
    pub(super) expect: Vec<String>,
    /// The cause, as found for the oldest flow.
    #[serde(flatten)]
    pub(super) cause: Cause,
    /// The delivery that blocks the key of the oldest flow. Those of the others have the same subscriber, and wait for the same reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    blocker: Option<Blocker>,
    pub(super) count: usize,
    pub(super) oldest: Timestamp,
    pub(super) newest: Timestamp,
    /// The ids of the oldest hundred flows.
    pub(super) flow_ids: Vec<Uuid>,
    /// The keys that started those flows.
    keys: Vec<String>,
    /// The parts that have this cause, for those of the flows that have parts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parts: Vec<FlowParts>,
    #[serde(skip)]
    age_ms: i64,
}

/// The open parts of one flow in a [`Group`].
#[derive(Debug, PartialEq, Serialize)]
struct FlowParts {
    flow_id: Uuid,
    #[serde(flatten)]
    tally: Tally,
    open: Vec<OpenPart>,
}

/// One cause of one flow, the delivery that blocks its key, and the parts that it holds up.
type Finding = (Why, Option<Blocker>, Option<FlowParts>);

impl Stuck {
    pub(super) async fn run(
        self,
        broker: &Broker,
        declarations: &Declarations,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let (now, services) = (clock::now(), &declarations.catalogue.services);
        let mut scanned = scan::of_kinds(broker, &declarations.kinds(), self.since.before(now), now).await?;
        let mut unhandled = unhandled::of_mesh(broker).await;
        unhandled.by_service.retain(|service, _| self.wants(service));
        unhandled.uncounted.retain(|service| self.wants(service));
        let dead = dead_letters(&unhandled);
        // These are reported whatever their state.
        let mut failed = Vec::from_iter(scanned.flows.extract_if(.., |flow| dead.contains_key(&flow.flow_id)));
        scanned.flows.retain(|flow| flow.state.is_open() || is_uncovered(flow));
        super::sleeping::remove(broker, &mut scanned.flows, services, now).await;
        scanned.flows.append(&mut failed);
        let (replies, mut stopped) =
            tokio::try_join!(evidence::replies(broker, &scanned.flows, services), stopped::find(broker))?;
        stopped.retain(|stopped| self.wants(&stopped.service));
        let report = self.report(scanned, services, &replies, &dead, now);
        let report = Report { stopped, uncounted: unhandled.uncounted, ..report };
        format.print(&report)?;
        Ok(Outcome::from_answer(report.is_fine()))
    }

    fn wants(&self, service: &str) -> bool {
        self.service.as_ref().is_none_or(|wanted| wanted == service)
    }

    /// Whether an uncovered flow matches `--service`. Its outstanding steps are unknown, so any service that publishes or
    /// consumes one of its events matches.
    fn concerns(&self, flow: &Timeline, services: &[ServiceEntry]) -> bool {
        let Some(service) = &self.service else { return true };
        let mut reactions =
            services.iter().filter(|entry| entry.service == *service).flat_map(|entry| &entry.reactions);
        flow.facts.iter().any(|event| event.service == *service) || reactions.any(|reaction| flow.has(&reaction.on))
    }

    /// Builds the report of what blocks the open flows, and of the flows that have one of the `dead` letters.
    pub(super) fn report(
        &self,
        open: Scanned,
        services: &[ServiceEntry],
        Replies { by_service, blockers }: &Replies,
        dead: &HashMap<Uuid, Vec<Why>>,
        now: Timestamp,
    ) -> Report {
        let Scanned { mut flows, as_of, begun_earlier } = open;
        flows.sort_by_key(|flow| flow.started_at.unix_millis());
        let uncovered =
            uncovered::groups(flows.iter().filter(|flow| is_uncovered(flow) && self.concerns(flow, services)));
        let mut explained: Vec<(Timeline, Vec<Finding>)> = Vec::new();
        let no_evidence = Evidence::default();
        let diagnoser = Diagnoser::new(services, by_service, &no_evidence);
        for flow in flows {
            let (mut diagnoses, mut found) = (diagnoser.diagnose(&flow), Vec::<Finding>::new());
            blockers.name(&mut diagnoses);
            for it in diagnoses.into_iter().filter(|it| self.wants(&it.why.service)) {
                let parts = it.tally.map(|tally| FlowParts { flow_id: flow.flow_id, tally, open: it.parts });
                found.push((it.why, it.blocker, parts));
            }
            let sort = |why: &Why| (why.service.clone(), why.cause.signature());
            let mut known: BTreeSet<_> = found.iter().map(|(why, ..)| sort(why)).collect();
            let unexplained = dead.get(&flow.flow_id).into_iter().flatten().filter(|why| known.insert(sort(why)));
            found.extend(unexplained.map(|why| (why.clone(), None, None)));
            let overdue = matches!(flow.state, FlowState::Late | FlowState::Stuck);
            // A dead letter or a stopped service can block a flow before any step is late.
            let blocks = |(why, blocker, _): &Finding| {
                why.cause.needs_a_person_behind(blocker.as_ref()) || why.cause == Cause::SubscriberDown
            };
            if !found.is_empty() && (self.open || overdue || found.iter().any(blocks)) {
                explained.push((flow, found));
            }
        }
        let (flows, since) = (explained.len(), self.since.before(now));
        let (groups, stopped, uncounted) = (groups(explained, now), Vec::new(), BTreeSet::new());
        Report { since, begun_earlier, as_of, flows, groups, uncovered, stopped, uncounted }
    }
}

/// The dead letters by flow, as causes that name no step.
fn dead_letters(unhandled: &Unhandled) -> HashMap<Uuid, Vec<Why>> {
    let mut by_flow: HashMap<Uuid, Vec<Why>> = HashMap::new();
    for (service, letters) in &unhandled.by_service {
        for letter in letters.iter().filter(|letter| is_dead_letter(&letter.state, &letter.reason)) {
            let Some(flow_id) = letter.flow_id else { continue };
            let cause = Cause::DeadLetter {
                subscriber: letter.subscriber.clone(),
                event_id: letter.event_id,
                state: letter.state.clone(),
                reason: letter.reason.clone(),
                error: letter.detail.clone(),
            };
            by_flow.entry(flow_id).or_default().push(Why { service: service.clone(), expect: Vec::new(), cause });
        }
    }
    by_flow
}

impl Report {
    fn is_fine(&self) -> bool {
        self.groups.is_empty() && self.uncovered.is_empty() && self.stopped.is_empty()
    }
}

/// Groups the flows by cause, largest group first. The flows must be sorted oldest first.
fn groups(explained: Vec<(Timeline, Vec<Finding>)>, now: Timestamp) -> Vec<Group> {
    let mut groups: BTreeMap<_, Group> = BTreeMap::new();
    for (flow, found) in explained {
        let mut counted = BTreeSet::new();
        for (why, blocker, parts) in found {
            let blocked_by = blocker.as_ref().map(|blocker| (blocker.subscriber.clone(), blocker.why.clone()));
            let signature = (why.service.clone(), why.cause.signature(), why.expect.clone(), blocked_by);
            let is_new = counted.insert(signature.clone());
            let group = groups.entry(signature).or_insert_with(|| Group {
                service: why.service.clone(),
                expect: why.expect.clone(),
                cause: why.cause.clone(),
                blocker,
                count: 0,
                oldest: flow.started_at,
                newest: flow.started_at,
                flow_ids: Vec::new(),
                keys: Vec::new(),
                parts: Vec::new(),
                age_ms: now.unix_millis() - flow.started_at.unix_millis(),
            });
            group.count += usize::from(is_new);
            group.newest = flow.started_at;
            if is_new && group.count <= NAMED {
                group.flow_ids.push(flow.flow_id);
                group.keys.push(flow.name());
            }
            group.parts.extend(parts.filter(|_| group.count <= NAMED));
        }
    }
    let mut groups: Vec<Group> = groups.into_values().collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.count));
    groups
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (since, uncovered) = (self.since, self.uncovered.iter().map(|group| group.count).sum::<usize>());
        if self.is_fine() {
            writeln!(f, "every flow that began since {since} is on time")?;
        }
        if self.flows > 0 {
            writeln!(f, "{} flows that began since {since} are held up", self.flows)?;
        }
        if uncovered > 0 {
            writeln!(f, "{uncovered} flows since {since} are covered by no declaration, and may be stuck")?;
        }
        self.stopped.iter().try_for_each(|stopped| writeln!(f, "{stopped}"))?;
        if self.begun_earlier > 0 {
            writeln!(f, "{} flows that began earlier were not checked: use an earlier --since", self.begun_earlier)?;
        }
        unhandled::uncounted(f, &self.uncounted)?;
        self.groups.iter().try_for_each(|group| write!(f, "\n{group}"))?;
        self.uncovered.iter().try_for_each(|group| write!(f, "\n{group}"))
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owed: Vec<String> = self.expect.iter().map(|event| display_name(event)).collect();
        let owed = if owed.is_empty() { "a dead letter".to_owned() } else { owed.join(" or ") };
        writeln!(f, "{} x {owed} of {}, the oldest since {}", self.count, self.service, duration(self.age_ms))?;
        writeln!(f, "  {}", self.cause.text_behind(&self.service, self.blocker.as_ref()))?;
        let line = |(flow_id, key): (&Uuid, &String)| {
            let parts = self.parts.iter().filter(|parts| parts.flow_id == *flow_id);
            let parts = parts.map(|it| format!(": {}, open: {}", it.tally, Escaped(OpenPart::names(&it.open))));
            format!("{key}{}", parts.collect::<String>())
        };
        some_of(f, &Vec::from_iter(self.flow_ids.iter().zip(&self.keys).map(line)), self.count)
    }
}
