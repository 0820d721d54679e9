//! `flows stuck`: reports the flows that will not go on without help, or are overdue.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use clap::Args;
use cli_base::clock;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::broker::Broker;
use client::declarations::Declarations;
use contracts::catalogue::ServiceEntry;
use envelope::Timestamp;
use flows::{Cause, Timeline, Verdict, Waits, Why, is_dead_letter};
use serde::Serialize;
use uuid::Uuid;

use super::groups::{self, Finding, Group};
use super::scan::{self, Scanned, Since};
use super::stopped::{self, Stopped};
use super::uncovered::{self, Uncovered, is_uncovered};
use super::unhandled::{self, Unhandled};
use super::waiting::Seen;

/// The arguments of `flows stuck`.
#[derive(Debug, Clone, Args)]
pub struct Stuck {
    /// Only flows that started since then: 15m, 2h, 7d, or an instant like 2026-01-31T09:30:00Z
    #[arg(long, value_name = "TIME", default_value = "24h")]
    pub(super) since: Since,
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
    /// The start of the time window. Flows that began earlier were not checked.
    since: Timestamp,
    /// The number of earlier flows that have an event in the window.
    pub(super) begun_earlier: usize,
    as_of: u64,
    /// The number of flows in `groups`.
    flows: usize,
    groups: Vec<Group>,
    /// Flows that are on time, and of which too little is known to say whether they can still move.
    unchecked: Vec<Group>,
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
}

impl Stuck {
    pub(super) async fn run(
        self,
        broker: &Broker,
        declarations: &Declarations,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        // The time is taken first, so that a slow reading makes no step late.
        let now = clock::now();
        let kinds = declarations.kinds();
        let services = &declarations.catalogue.services;
        let (scanned, links) = scan::with_links(broker, &kinds, self.since.before(now), now).await?;
        let Scanned { mut flows, as_of, begun_earlier } = scanned;
        flows.sort_by_key(|flow| flow.started_at);
        let seen = Seen::new(&kinds, services, &links, as_of, &flows);
        let (open, closed): (Vec<Timeline>, Vec<Timeline>) = flows.into_iter().partition(|flow| flow.state.is_open());
        let (waits, stopped, mut unhandled) =
            tokio::join!(seen.waits(broker, &open), stopped::find(broker), unhandled::of_mesh(broker));
        unhandled.assign_to(open.iter().chain(&closed), &links);

        let mut report = self.report(&open, &waits?, &closed, dead_letters(&unhandled), now);
        let uncovered = closed.iter().filter(|flow| is_uncovered(flow, &kinds, services));
        report.uncovered = uncovered::groups(uncovered.filter(|flow| self.concerns(flow, services)));
        report.stopped = stopped?.into_iter().filter(|stopped| self.wants(&stopped.service)).collect();
        report.uncounted = unhandled.uncounted.into_iter().filter(|service| self.wants(service)).collect();
        report.begun_earlier = begun_earlier;
        report.as_of = as_of;
        format.print(&report)?;
        Ok(Outcome::from_answer(report.is_fine()))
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
        flow.facts.iter().any(|event| event.service == *service) || reactions.any(|reaction| flow.has(&reaction.on))
    }

    /// Builds the report of what holds up the `open` flows, which have these `waits`, and of all flows with `dead`
    /// letters.
    pub(super) fn report(
        &self,
        open: &[Timeline],
        waits: &[Waits],
        closed: &[Timeline],
        mut dead: HashMap<Uuid, Vec<Why>>,
        now: Timestamp,
    ) -> Report {
        let mut reported = Vec::new();
        let mut unchecked = Vec::new();
        let mut on_time = 0;
        let open = open.iter().zip(waits.iter().map(Some));
        for (flow, waits) in open.chain(closed.iter().map(|flow| (flow, None))) {
            let mut letters = dead.remove(&flow.flow_id).unwrap_or_default();
            letters.retain(|why| self.wants(&why.service));
            let is_held_up = !letters.is_empty() || waits.is_some_and(Waits::is_held_up);
            let is_unknown = waits.is_some_and(|waits| waits.verdict == Verdict::Unknown);
            if !(is_held_up || self.open || is_unknown) {
                continue;
            }
            let findings = self.findings(waits, letters);
            if findings.is_empty() {
                continue;
            }
            if is_held_up || self.open {
                on_time += usize::from(!is_held_up);
                reported.push((flow, findings));
            } else {
                unchecked.push((flow, findings));
            }
        }
        Report {
            since: self.since.before(now),
            begun_earlier: 0,
            as_of: 0,
            flows: reported.len(),
            groups: groups::by_cause(reported, now),
            unchecked_flows: unchecked.len(),
            unchecked: groups::by_cause(unchecked, now),
            uncovered: Vec::new(),
            stopped: Vec::new(),
            uncounted: BTreeSet::new(),
            on_time,
        }
    }

    /// The causes among a flow's waits, and those of its dead letters that are of another sort.
    fn findings(&self, waits: Option<&Waits>, letters: Vec<Why>) -> Vec<Finding> {
        let mut findings = waits.map(Finding::of_waits).unwrap_or_default();
        findings.retain(|finding| self.wants(&finding.service));
        let sort = |finding: &Finding| (finding.service.clone(), finding.signature.clone());
        let mut known: BTreeSet<_> = findings.iter().map(sort).collect();
        findings.extend(letters.into_iter().map(Finding::of_why).filter(|finding| known.insert(sort(finding))));
        findings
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
    pub(super) fn is_fine(&self) -> bool {
        self.groups.is_empty() && self.uncovered.is_empty() && self.stopped.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let since = self.since;
        let held_up = self.flows - self.on_time;
        let uncovered: usize = self.uncovered.iter().map(|group| group.count).sum();
        if self.is_fine() && self.unchecked.is_empty() {
            writeln!(f, "every flow that began since {since} is on time")?;
        }
        for (count, finding) in [
            (held_up, "held up"),
            (self.on_time, "open and on time"),
            (self.unchecked_flows, "not overdue, but could not be checked"),
            (uncovered, "covered by no declaration, and may be stuck"),
        ] {
            match count {
                0 => {}
                1 => writeln!(f, "1 flow that began since {since} is {finding}")?,
                _ => writeln!(f, "{count} flows that began since {since} are {finding}")?,
            }
        }
        self.stopped.iter().try_for_each(|stopped| writeln!(f, "{stopped}"))?;
        if self.begun_earlier > 0 {
            writeln!(f, "{} flows that began earlier were not checked: use an earlier --since", self.begun_earlier)?;
        }
        unhandled::uncounted(f, &self.uncounted)?;
        self.groups.iter().chain(&self.unchecked).try_for_each(|group| write!(f, "\n{group}"))?;
        self.uncovered.iter().try_for_each(|group| write!(f, "\n{group}"))?;
        if held_up > 0 {
            writeln!(f, "\n`meshctl flows show KEY` has a flow's events, and what an operator can do")?;
        }
        Ok(())
    }
}
