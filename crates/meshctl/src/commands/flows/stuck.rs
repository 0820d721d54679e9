//! `flows stuck`: reports the flows that will not go on without help, or are overdue.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use clap::Args;
use cli_base::clock;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::broker::Broker;
use client::declarations::Declarations;
use client::reader;
use envelope::{Timestamp, ids};
use flows::diagnosis::Cause;
use flows::index::Filter;
use flows::{FlowState, Kinds, Since, Timeline, Verdict, Waits, is_dead_letter};
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::Serialize;
use uuid::Uuid;

use super::batch::Batch;
use super::groups::{Finding, Groups};
use super::index::{self, Index};
use super::oldest::Member;
use super::source::Batches;
use super::stopped::{self, Stopped};
use super::uncovered::{self, Uncovered, is_uncovered};
use super::unhandled::{self, Unhandled};
use super::waiting::{Liveness, Seen};

/// The start of a window that has all flows. A stuck flow has no new events, so it would drop out of any shorter one.
fn beginning_of_time() -> Timestamp {
    Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH)
}

/// The arguments of `flows stuck`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Stuck {
    /// Only flows with an event or a dead letter since then: 15m, 2h, 7d, or an instant like 2026-01-31T09:30:00Z [default: all flows]
    #[arg(long, value_name = "TIME")]
    pub(super) since: Option<Since>,
    /// Only what flows wait for in this service
    #[arg(long)]
    pub(super) service: Option<String>,
    /// Include open flows that are on time
    #[arg(long)]
    pub(super) open: bool,
}

/// The output of `flows stuck`.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The start of the time window.
    since: Timestamp,
    /// The number of earlier flows that only a wider window would check.
    pub(super) begun_earlier: usize,
    /// The number of flows whose first events are gone, and of which only the dead letters were checked.
    beginning_expired: usize,
    /// The number of flows that were not checked again, because the observer has found them resting.
    resting: u64,
    /// Whether flows that are older than the stream may be missing, because no observer was read.
    may_miss_old_flows: bool,
    as_of: u64,
    /// The number of flows in `groups`.
    flows: usize,
    groups: Groups,
    /// Flows that are on time, and of which too little is known to say whether they can still move.
    unchecked: Groups,
    /// Flows of no known kind, grouped by their first event.
    uncovered: Vec<Uncovered>,
    stopped: Vec<Stopped>,
    /// Services whose dead letters could not be read, or only in part.
    uncounted: BTreeSet<String>,
    /// How many of `flows` are there only because of `--open`.
    #[serde(skip)]
    on_time: usize,
    /// The number of flows in `unchecked`.
    #[serde(skip)]
    unchecked_flows: usize,
    /// Whether a flow in the groups began before `since`, or may have.
    #[serde(skip)]
    has_earlier: bool,
    /// The time at which the flows are judged.
    #[serde(skip)]
    now: Timestamp,
}

impl Stuck {
    pub(super) async fn run(
        self,
        broker: &Broker,
        declarations: &Declarations,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let (report, stopped) = tokio::join!(self.check(broker, declarations), stopped::find(broker));
        let mut report = report?;
        report.stopped = stopped?.into_iter().filter(|stopped| self.wants(&stopped.service)).collect();
        format.print(&report)?;
        Ok(Outcome::from_answer(report.is_fine()))
    }

    async fn check(&self, broker: &Broker, declarations: &Declarations) -> anyhow::Result<Report> {
        let mut unhandled = unhandled::of_mesh(broker).await;
        // The time is taken first, so that a slow reading makes no step late.
        let now = clock::now();
        if let Some(index) = Index::open(broker).await
            && let Some(report) =
                index::or_stream(self.check_in(broker, Some(&index), declarations, &mut unhandled, now).await)
        {
            return Ok(report);
        }
        let mut report = self.check_in(broker, None, declarations, &mut unhandled, now).await?;
        report.may_miss_old_flows = reader::stream_state(broker).await?.first_seq > 1;
        Ok(report)
    }

    /// Checks the flows of the index, or else those of the stream.
    async fn check_in(
        &self,
        broker: &Broker,
        index: Option<&Index<'_>>,
        declarations: &Declarations,
        unhandled: &mut Unhandled,
        now: Timestamp,
    ) -> anyhow::Result<Report> {
        let kinds = declarations.kinds();
        let services = &declarations.catalogue.services;
        let filter = self.filter(&kinds, services, now);
        let mut batches = Batches::open(broker, index, &kinds, &filter, now).await?;
        // A linked flow's events may name its starter, so the flow of the key is read too.
        let failed = flows_with_letters(unhandled, filter.since);
        batches.include(failed.iter().flat_map(|flow| [flow.flow_id, ids::flow(&flow.key)]));
        let Batches { since, as_of, earlier, resting, .. } = batches;
        let mut report = Report { as_of, begun_earlier: earlier, resting, ..Report::new(since, now) };
        let mut liveness = Liveness::default();
        let mut reported = HashSet::new();
        while let Some((Batch { flows, linked, finished, links }, window)) = batches.next().await? {
            let seen = Seen::new(&kinds, services, &links, as_of, flows.iter().chain(&linked)).with_finished(&finished);
            unhandled.assign_to(flows.iter().chain(&linked), &links);
            let dead = dead_letters(unhandled);
            reported.extend(flows.iter().map(|flow| flow.flow_id).filter(|flow_id| dead.contains_key(flow_id)));
            let (open, closed): (Vec<_>, Vec<_>) = flows.into_iter().partition(|flow| flow.state.is_open());
            let waits = seen.waits_with(broker, &open, &mut liveness).await?;
            self.add(&mut report, &open, &waits, &closed, dead);
            for flow in &closed {
                if window.has_lost_beginning_of(flow, &kinds) {
                    report.beginning_expired += 1;
                } else if window.begins_after(flow, &kinds) {
                    report.begun_earlier += 1;
                } else if is_uncovered(flow, &kinds, services) && self.concerns(flow, services) {
                    uncovered::add(&mut report.uncovered, flow);
                }
            }
        }
        self.add_without_events(&mut report, unhandled, &reported);
        report.uncounted = unhandled.uncounted.iter().filter(|service| self.wants(service)).cloned().collect();
        Ok(report)
    }

    /// Selects the flows that may need help even if they have no dead letter.
    fn filter(&self, kinds: &Kinds, services: &[ServiceEntry], now: Timestamp) -> Filter {
        let states = FlowState::ALL.into_iter().filter(|state| state.is_open() || *state == FlowState::Undeclared);
        Filter {
            since: self.since.map_or_else(beginning_of_time, |since| since.before(now)),
            includes_earlier: true,
            states: states.map(|state| state.to_string()).collect(),
            anomalous: false,
            event: None,
            may_skip_resting: !self.open,
            covering_events: uncovered::covering_events(kinds, services),
        }
    }

    /// Adds the flows that have a dead letter in the window and no event, as when the last retry failed days later.
    fn add_without_events(&self, report: &mut Report, unhandled: &Unhandled, reported: &HashSet<Uuid>) {
        let mut dead = dead_letters(unhandled);
        for mut flow in flows_with_letters(unhandled, report.since) {
            let mut letters = dead.remove(&flow.flow_id).unwrap_or_default();
            letters.retain(|letter| self.wants(&letter.service));
            if letters.is_empty() || reported.contains(&flow.flow_id) {
                continue;
            }
            if !ids::is_flow_of(flow.flow_id, &flow.key) {
                flow.key = flow.flow_id.to_string();
            }
            report.flows += 1;
            report.has_earlier = true;
            report.groups.add(&flow, self.findings(None, letters), report.now);
        }
    }

    fn wants(&self, service: &str) -> bool {
        self.service.as_ref().is_none_or(|wanted| wanted == service)
    }

    /// Whether an uncovered flow matches `--service`. Its waits are unknown, so any service that publishes or
    /// consumes one of its events matches.
    fn concerns(&self, flow: &Timeline, services: &[ServiceEntry]) -> bool {
        let Some(service) = &self.service else { return true };
        let mut reactions =
            services.iter().filter(|entry| entry.service == *service).flat_map(|entry| &entry.reactions);
        flow.events.iter().any(|event| event.service == *service) || reactions.any(|reaction| flow.has(&reaction.on))
    }

    /// Adds what holds up the `open` flows, which have these `waits`, and all flows with `dead` letters.
    pub(super) fn add(
        &self,
        report: &mut Report,
        open: &[Timeline],
        waits: &[Waits],
        closed: &[Timeline],
        mut dead: HashMap<Uuid, Vec<Finding>>,
    ) {
        let open = open.iter().zip(waits.iter().map(Some));
        for (flow, waits) in open.chain(closed.iter().map(|flow| (flow, None))) {
            let mut letters = dead.remove(&flow.flow_id).unwrap_or_default();
            letters.retain(|letter| self.wants(&letter.service));
            let is_held_up = !letters.is_empty() || waits.is_some_and(Waits::is_held_up);
            let is_unknown = waits.is_some_and(|waits| waits.verdict == Verdict::Unknown);
            if !(is_held_up || self.open || is_unknown) {
                continue;
            }
            let findings = self.findings(waits, letters);
            if findings.is_empty() {
                continue;
            }
            report.has_earlier |= flow.started_at < report.since || flow.kind.is_none();
            if is_held_up || self.open {
                report.flows += 1;
                report.on_time += usize::from(!is_held_up);
                report.groups.add(&flow.into(), findings, report.now);
            } else {
                report.unchecked_flows += 1;
                report.unchecked.add(&flow.into(), findings, report.now);
            }
        }
    }

    /// The causes among a flow's waits, and those of its dead letters that are of another sort.
    fn findings(&self, waits: Option<&Waits>, letters: Vec<Finding>) -> Vec<Finding> {
        let mut findings = waits.map(Finding::of_waits).unwrap_or_default();
        findings.retain(|finding| self.wants(&finding.service));
        let sort = |finding: &Finding| (finding.service.clone(), finding.signature.clone());
        let mut known: BTreeSet<_> = findings.iter().map(sort).collect();
        findings.extend(letters.into_iter().filter(|finding| known.insert(sort(finding))));
        findings
    }
}

/// The dead letters by flow, as findings.
fn dead_letters(unhandled: &Unhandled) -> HashMap<Uuid, Vec<Finding>> {
    let mut by_flow: HashMap<Uuid, Vec<Finding>> = HashMap::new();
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
            by_flow.entry(flow_id).or_default().push(Finding::of_cause(service, cause));
        }
    }
    by_flow
}

/// The flow of each delivery that was parked or dead-lettered since then, with that delivery's key and time.
fn flows_with_letters(unhandled: &Unhandled, since: Timestamp) -> Vec<Member> {
    let recent = unhandled.by_service.values().flatten().filter(|letter| letter.kept_at >= since.as_offset());
    let flows = recent.filter_map(|letter| {
        Some(Member { flow_id: letter.flow_id?, key: letter.key.clone(), started_at: letter.kept_at.into() })
    });
    flows.collect()
}

impl Report {
    pub(super) fn new(since: Timestamp, now: Timestamp) -> Self {
        Self {
            since,
            begun_earlier: 0,
            beginning_expired: 0,
            resting: 0,
            may_miss_old_flows: false,
            as_of: 0,
            flows: 0,
            groups: Groups::default(),
            unchecked: Groups::default(),
            uncovered: Vec::new(),
            stopped: Vec::new(),
            uncounted: BTreeSet::new(),
            on_time: 0,
            unchecked_flows: 0,
            has_earlier: false,
            now,
        }
    }

    /// Writes what was not checked.
    fn write_limits(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (count, limit) in [
            (self.begun_earlier as u64, "that began earlier were not checked: use an earlier --since"),
            (
                self.beginning_expired as u64,
                "were checked for dead letters only, because their first events have expired",
            ),
            (self.resting, "were resting when the observer last checked them"),
        ] {
            if count > 0 {
                writeln!(f, "{count} flows {limit}")?;
            }
        }
        if self.may_miss_old_flows {
            writeln!(f, "flows that are older than the stream cannot be judged without an observer")?;
        }
        unhandled::uncounted(f, &self.uncounted)
    }

    pub(super) fn is_fine(&self) -> bool {
        self.groups.is_empty() && self.uncovered.is_empty() && self.stopped.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let window = |began: &str| match self.since == beginning_of_time() {
            true => String::new(),
            false => format!(" that {began} since {}", self.since),
        };
        let reported = window(if self.has_earlier { "began or went on" } else { "began" });
        let held_up = self.flows - self.on_time;
        let uncovered: usize = self.uncovered.iter().map(|group| group.flows.count).sum();
        if self.is_fine() && self.unchecked.is_empty() {
            let checked = if self.beginning_expired > 0 { ", as far as it could be checked" } else { "" };
            writeln!(f, "every flow{} is on time{checked}", window("began"))?;
        }
        for (count, finding) in [
            (held_up, "held up"),
            (self.on_time, "open and on time"),
            (self.unchecked_flows, "not overdue, but could not be checked"),
            (uncovered, "covered by no declaration, and may be stuck"),
        ] {
            match count {
                0 => {}
                1 => writeln!(f, "1 flow{reported} is {finding}")?,
                _ => writeln!(f, "{count} flows{reported} are {finding}")?,
            }
        }
        self.stopped.iter().try_for_each(|stopped| writeln!(f, "{stopped}"))?;
        self.write_limits(f)?;
        self.groups.iter().chain(self.unchecked.iter()).try_for_each(|group| write!(f, "\n{group}"))?;
        self.uncovered.iter().try_for_each(|group| write!(f, "\n{group}"))?;
        if held_up > 0 {
            writeln!(f, "\n`meshctl flows show KEY` has a flow's events, and what an operator can do")?;
        }
        Ok(())
    }
}
