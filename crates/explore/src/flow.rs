//! Explores one flow: chooses the databases that it starts on, searches, and confirms a failure.

use std::collections::{BTreeMap, BTreeSet};

use capture::{Flow, StoredEvent};
use flows::display_name;
use uuid::Uuid;

use crate::beginnings::{self, Beginning};
use crate::checklist::{Check, Coverage};
use crate::checks::Checks;
use crate::coverage;
use crate::events::{Ids, first_versions};
use crate::explorer::{Explorer, Halt, Limits, Plans, Reached};
use crate::finding::Finding;
use crate::interleaving::{Interleaving, Trace};
use crate::report::{Ending, FlowReport};
use crate::runner::{Runner, Snapshots};
use crate::search::{Interleavings, search};

pub(crate) struct Explored {
    /// The flow, with the state that was imported.
    pub(crate) flow: Flow,
    /// The databases on which it began.
    pub(crate) start: Snapshots,
    /// The flow that was explored together with it.
    pub(crate) partner: Option<Uuid>,
    pub(crate) report: FlowReport,
    /// The interleaving that the report shows as failing.
    pub(crate) failure: Option<Flow>,
    pub(crate) coverage: Coverage,
    pub(crate) reached: Reached,
    pub(crate) plans: Plans,
}

pub(crate) struct Exploration<'a> {
    pub(crate) runner: &'a mut Runner,
    pub(crate) checks: &'a Checks,
    pub(crate) limits: Limits,
    /// Names the flow in the lines that show progress.
    pub(crate) label: String,
}

/// The result of a search with one kind of ids.
struct Search {
    interleavings: Interleavings,
    ended_by: Option<String>,
    failure: Option<Counterexample>,
    findings: Vec<Finding>,
    coverage: Coverage,
    reached: Reached,
    plans: Plans,
    narrowed: BTreeSet<String>,
    ignored_columns: BTreeSet<String>,
}

struct Counterexample {
    interleaving: Interleaving,
    problems: Vec<String>,
    trace: Trace,
    is_stall: bool,
}

/// The parts of the capture that no interleaving has.
#[derive(Default)]
struct Missed {
    /// Its terminal event.
    ending: Option<String>,
    /// Its other events, and the flows that it started, in words.
    others: Vec<String>,
}

impl Exploration<'_> {
    /// Explores the flow of this number in a file, from the first [beginning](beginnings) on which some interleaving goes as the capture did.
    pub(crate) async fn explore(&mut self, file: &[Flow], number: usize) -> anyhow::Result<Explored> {
        let flow = &file[number];
        let mut best = self.explore_on(flow, &Snapshots::new()).await?;
        for beginning in beginnings::alternatives(file, number) {
            let missed = self.missed(flow, &best.reached);
            let is_settled = missed.ending.is_none() && (missed.others.is_empty() || best.failure.is_some());
            if is_settled || best.report.ended_by.is_some() {
                break;
            }
            let other = self.explore_from(beginning).await?;
            let still_missed = self.missed(flow, &other.reached);
            let is_closer = missed.ending.is_some() || still_missed.others.len() < missed.others.len();
            if still_missed.ending.is_none() && is_closer {
                best = other;
            }
        }
        Ok(best)
    }

    async fn explore_from(&mut self, beginning: Beginning) -> anyhow::Result<Explored> {
        let Beginning { flow, rows_of, earlier, partner, how } = beginning;
        let mut base = Snapshots::new();
        for flow in &rows_of {
            base = self.runner.begin(flow, &base).await?;
        }
        for flow in &earlier {
            let start = self.runner.begin(flow, &base).await?;
            self.runner.steps_run = 0;
            base =
                Explorer::new(self.runner, self.checks, (flow, &start), self.limits, Ids::Derived).run_once().await?;
        }
        let mut explored = self.explore_on(&flow, &base).await?;
        explored.report.began = Some(how);
        explored.partner = partner;
        Ok(explored)
    }

    async fn explore_on(&mut self, flow: &Flow, base: &Snapshots) -> anyhow::Result<Explored> {
        let start = self.runner.begin(flow, base).await?;
        self.runner.steps_run = 0;
        self.runner.not_redone.clear();
        let mut found = self.search(flow, &start, Ids::Shared).await?;
        // After an interrupt there is no time to confirm a failure, and it is shown as it was found.
        if let Some(failure) = found.failure.take_if(|_| !self.runner.status.is_interrupted()) {
            found.failure = self.confirm(flow, &start, &failure).await?;
            if found.failure.is_none() {
                // A handler depends on the ids.
                found = self.search(flow, &start, Ids::Derived).await?;
            }
        }
        for finding in &mut found.findings {
            finding.fails = finding.is_certain && self.checks.fails_on(finding.check);
            found.coverage.found(finding.check, finding.fails);
        }
        let failure = match (&found.failure, found.findings.iter().find(|finding| finding.fails)) {
            (Some(failure), _) => Some(failure.interleaving.to_capture(flow)?),
            (None, Some(finding)) => self.capture_of(flow, &start, &finding.trace).await?,
            (None, None) => None,
        };
        let missed = self.missed(flow, &found.reached);
        self.note_coverage(flow, &missed, &mut found);
        let report = self.report(flow, missed, &mut found);
        let Search { coverage, reached, plans, .. } = found;
        Ok(Explored { flow: flow.clone(), start, partner: None, report, failure, coverage, reached, plans })
    }

    async fn search(&mut self, flow: &Flow, start: &Snapshots, ids: Ids) -> anyhow::Result<Search> {
        let status = self.runner.status.clone();
        let mut explorer = Explorer::new(self.runner, self.checks, (flow, start), self.limits, ids);
        let mut coverage = Coverage::default();

        // The standstills come first: they take few steps, so a budget that ends the full search seldom costs their checks.
        status.set(format_args!("exploring {}: looking for stalls", self.label));
        let standstills = explorer.standstills().await?;
        let mut stalls = explorer.find_stalls(&standstills, &mut coverage);

        let mut percent = None;
        let mut show_progress = |done: f64| {
            let now = (done * 100.0) as u32;
            if percent.replace(now) != Some(now) {
                status.set(format_args!("exploring {}: about {now}% of this pass", self.label));
            }
        };
        let first = explorer.start();
        let searched = search(&mut explorer, first, &mut show_progress).await?;

        status.set(format_args!("exploring {}: comparing the outcomes", self.label));
        let ends = explorer.take_ends();
        let mut findings = explorer.compare_ends(&ends).await?;
        findings.extend(explorer.compare_with_start(&ends).await?);
        explorer.lift_budget();
        findings.extend(explorer.find_late_deadlines(&standstills, &stalls, &mut coverage).await?);
        findings.extend(explorer.find_endless_renewals(&standstills, &ends, &mut coverage).await?);
        findings.extend(explorer.find_lost_requests(&standstills, &mut stalls, &mut coverage).await?);
        findings.extend(explorer.find_unpaired_undos());
        findings.extend(stalls.suspicion);
        findings.extend(explorer.take_undecided_columns());
        coverage.made_if(Check::Rollbacks, explorer.has_clean_rollback());
        coverage::of_standstills(&standstills, &explorer.reached, &self.checks.roles, &mut coverage);
        coverage::of_ends(&ends, searched.interleavings.all(), &explorer.reached, &mut coverage);

        let failed = searched.failure.map(|(path, problems)| (explorer.clearest(path), problems, false));
        let stalled = stalls.failure.map(|(halt, problems)| (halt.path, problems, true));
        let shortest = failed.into_iter().chain(stalled).min_by_key(|(path, ..)| path.len());
        Ok(Search {
            interleavings: searched.interleavings,
            ended_by: searched.ended_by,
            failure: shortest.map(|(path, problems, is_stall)| Counterexample {
                interleaving: explorer.interleaving(&path),
                problems,
                trace: explorer.trace(&path),
                is_stall,
            }),
            findings,
            coverage,
            plans: explorer.plans(&standstills, &ends),
            narrowed: explorer.narrowed(),
            ignored_columns: explorer.ignored_columns(),
            reached: explorer.reached,
        })
    }

    /// Runs a failing interleaving once more, with the ids of production. None unless it fails again.
    async fn confirm(
        &mut self,
        flow: &Flow,
        start: &Snapshots,
        failure: &Counterexample,
    ) -> anyhow::Result<Option<Counterexample>> {
        let limits = Limits { budget: u64::MAX, ..self.limits };
        let mut explorer = Explorer::new(self.runner, self.checks, (flow, start), limits, Ids::Derived);
        let Some(halt) = explorer.follow(&failure.trace).await? else { return Ok(None) };
        // A stall is confirmed if the same steps publish as many events, since nothing is then left to deliver.
        let problems = if failure.is_stall { failure.problems.clone() } else { explorer.problems_at(&halt).await? };
        Ok((!problems.is_empty()).then(|| Counterexample {
            interleaving: explorer.interleaving(&halt.path),
            problems,
            trace: explorer.trace(&halt.path),
            is_stall: failure.is_stall,
        }))
    }

    /// The interleaving of a finding as a capture, with the ids of production.
    async fn capture_of(&mut self, flow: &Flow, start: &Snapshots, trace: &Trace) -> anyhow::Result<Option<Flow>> {
        let limits = Limits { budget: u64::MAX, rounds: usize::MAX };
        let mut explorer = Explorer::new(self.runner, self.checks, (flow, start), limits, Ids::Derived);
        let followed = explorer.follow(trace).await?;
        followed.map(|Halt { path, .. }| explorer.interleaving(&path).to_capture(flow)).transpose()
    }

    fn note_coverage(&self, flow: &Flow, missed: &Missed, found: &mut Search) {
        coverage::of_flow(flow, self.checks, self.runner, &found.reached, &mut found.coverage);
        if let Some(limit) = &found.ended_by {
            coverage::of_early_end(limit, &self.checks.roles, &mut found.coverage);
        }
        found.coverage.made_if(Check::Capture, self.is_within_rounds(flow));
        if let Some(limit) = found.ended_by.as_ref().filter(|_| missed.ending.is_some() || !missed.others.is_empty()) {
            found.coverage.skipped(Check::Capture, format!("{limit} ended the search"));
        } else if missed.ending.is_some() {
            found.coverage.found(Check::Capture, true);
        } else if !missed.others.is_empty() {
            let missing = missed.others.join(", ");
            let reason = format!(
                "no interleaving has {missing}; capture the flows that this needs into the same file, or --load rows"
            );
            found.coverage.skipped(Check::Capture, reason);
        }
    }

    fn report(&self, flow: &Flow, missed: Missed, found: &mut Search) -> FlowReport {
        let has_failed = found.failure.is_some();
        let (mut problems, timeline) =
            found.failure.take().map(|it| (it.problems, it.interleaving.timeline)).unwrap_or_default();
        let missed_ending = missed.ending.filter(|_| found.ended_by.is_none());
        problems.extend(missed_ending.map(|end| format!("no interleaving ends with {end}, as the captured flow did")));
        let endings = found.reached.endings.iter().cloned().zip(found.interleavings.by_ending.iter().copied());
        let mut endings = Vec::from_iter(endings.map(|(ending, orders)| Ending { ending, orders }));
        endings.retain(|it| it.orders > 0);
        endings.sort_by(|one, other| one.ending.cmp(&other.ending));
        FlowReport {
            flow_id: flow.id,
            key: flow.events.first().map(|event| event.metadata().key.clone()).unwrap_or_default(),
            captured_state: self.checks.judge.state(flow),
            began: None,
            orders: found.interleavings.all(),
            // The count lacks a stall, and a failure of an earlier walk if a limit has ended the last.
            failed_orders: found.interleavings.failed.max(u64::from(has_failed)),
            endings,
            narrowed_by_key_order: found.narrowed.clone(),
            blocked_deadlines: found.reached.blocked_deadlines.clone(),
            left_open: found.reached.left_open.clone(),
            ended_by: found.ended_by.clone(),
            cut_short: found.reached.cut_short(),
            skipped_checks: found.coverage.gaps().collect(),
            ignored_columns: found.ignored_columns.clone(),
            steps_run: self.runner.steps_run,
            not_redone: self.runner.not_redone.clone(),
            problems,
            timeline,
            findings: std::mem::take(&mut found.findings),
        }
    }

    /// A capture with more rounds than the search has sets no goal. Nor does one with several ends set an ending.
    fn missed(&self, flow: &Flow, reached: &Reached) -> Missed {
        if !self.is_within_rounds(flow) {
            return Missed::default();
        }
        let captured = self.checks.judge.flows(flow);
        let ends = captured.first().map(|main| &main.timeline.ended_with[..]).unwrap_or_default();
        let ending = ends.first().filter(|end| ends.len() == 1 && !reached.ends.contains(*end));
        let events = flow.events.iter().filter(|event| !event.is_act_record());
        let names = BTreeSet::from_iter(events.map(|event| event.metadata().event_type.qualified_name()));
        let mut others = Vec::from_iter(names.difference(&reached.events).map(|name| display_name(name)));
        if captured.len() > 1 && !reached.has_several_flows {
            others.push("a started flow".to_owned());
        }
        Missed { ending: ending.map(|end| display_name(end)), others }
    }

    fn is_within_rounds(&self, flow: &Flow) -> bool {
        let mut rounds = BTreeMap::<_, usize>::new();
        for metadata in first_versions(&flow.events).filter(|it| it.is_scheduled()).map(StoredEvent::metadata) {
            *rounds.entry((metadata.event_type.to_string(), &metadata.key)).or_default() += 1;
        }
        rounds.values().all(|count| *count <= self.limits.rounds)
    }
}
