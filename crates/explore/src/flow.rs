//! Explores one flow: chooses the databases that it starts on, searches, and confirms a failure.

use std::collections::{BTreeMap, BTreeSet};

use cli_base::output::Progress;
use flows::display_name;
use replay::Flow;

use crate::checks::Checks;
use crate::events::{Ids, first_versions};
use crate::explorer::{Explorer, Limits, Plans, Reached, Trace};
use crate::interleaving::Interleaving;
use crate::report::{Ending, FlowReport};
use crate::runner::{Runner, Snapshots};
use crate::search::{Searched, search};
use crate::stalls;
use crate::steps::Step;

/// The length of the progress bar.
const PERMILLE: u32 = 1_000;

pub(crate) struct Explored {
    /// The flow, with the state that was imported.
    pub(crate) flow: Flow,
    /// The databases on which it began.
    pub(crate) start: Snapshots,
    pub(crate) report: FlowReport,
    /// The interleaving that the report shows as failing.
    pub(crate) failure: Option<Flow>,
    pub(crate) reached: Reached,
    pub(crate) plans: Plans,
}

pub(crate) struct Exploration<'a> {
    pub(crate) runner: &'a mut Runner,
    pub(crate) checks: &'a Checks,
    pub(crate) limits: Limits,
}

/// The result of a search with one kind of ids.
struct Search {
    searched: Searched<Step>,
    failure: Option<Counterexample>,
    reached: Reached,
    plans: Plans,
    narrowed: BTreeSet<String>,
}

struct Counterexample {
    interleaving: Interleaving,
    problems: Vec<String>,
    trace: Trace,
    is_stall: bool,
}

impl Exploration<'_> {
    /// Captured rows are as of the capture, and a flow may rely on the `earlier` ones of its file. So where the captured ending
    /// is missing, two other beginnings are tried.
    pub(crate) async fn explore(&mut self, flow: &Flow, earlier: &[Flow]) -> anyhow::Result<Explored> {
        let first = self.explore_on(flow, &Snapshots::new()).await?;
        if first.report.ended_by.is_some() || self.missed_ending(flow, &first.reached).is_none() {
            return Ok(first);
        }
        let bare = without_rows(flow);
        let beginnings = [
            (bare != *flow, &[][..], "without its captured rows"),
            (!earlier.is_empty(), earlier, "after the earlier flows"),
        ];
        for (_, earlier, how) in beginnings.into_iter().filter(|(differs, ..)| *differs) {
            let mut base = Snapshots::new();
            for flow in earlier.iter().map(without_rows) {
                let start = self.runner.begin(&flow, &base).await?;
                self.runner.steps_run = 0;
                base = Explorer::new(self.runner, self.checks, (&flow, &start), self.limits, Ids::Derived)
                    .run_once()
                    .await?;
            }
            let mut other = self.explore_on(&bare, &base).await?;
            if self.missed_ending(flow, &other.reached).is_none() {
                other.report.began = Some(how);
                return Ok(other);
            }
        }
        Ok(first)
    }

    async fn explore_on(&mut self, flow: &Flow, base: &Snapshots) -> anyhow::Result<Explored> {
        let start = self.runner.begin(flow, base).await?;
        self.runner.steps_run = 0;
        self.runner.not_redone.clear();
        let mut found = self.search(flow, &start, Ids::Shared).await?;
        if let Some(failure) = found.failure.take() {
            found.failure = self.confirm(flow, &start, &failure).await?;
            if found.failure.is_none() {
                // A handler depends on the ids.
                found = self.search(flow, &start, Ids::Derived).await?;
            }
        }
        let Search { searched: Searched { interleavings, ended_by, .. }, failure, reached, plans, narrowed } = found;
        let saved = failure.as_ref().map(|it| it.interleaving.to_capture(flow)).transpose()?;
        let (mut problems, timeline) = failure.map(|it| (it.problems, it.interleaving.timeline)).unwrap_or_default();
        problems.extend(self.missed_ending(flow, &reached).filter(|_| ended_by.is_none()));
        let endings = reached.endings.iter().cloned().zip(interleavings.by_ending.iter().copied());
        let mut endings = Vec::from_iter(endings.map(|(ending, orders)| Ending { ending, orders }));
        endings.retain(|it| it.orders > 0);
        endings.sort_by(|one, other| one.ending.cmp(&other.ending));
        let report = FlowReport {
            flow_id: flow.id,
            key: flow.events.first().map(|event| event.metadata().key.clone()).unwrap_or_default(),
            captured_state: self.checks.judge.state(flow),
            began: None,
            orders: interleavings.all(),
            // The count lacks a stall, and a failure of an earlier walk if a limit has ended the last.
            failed_orders: interleavings.failed.max(u64::from(saved.is_some())),
            endings,
            narrowed_by_key_order: narrowed,
            left_open: reached.left_open.clone(),
            ended_by,
            cut_short: reached.cut_short(),
            steps_run: self.runner.steps_run,
            not_redone: self.runner.not_redone.clone(),
            problems,
            timeline,
        };
        Ok(Explored { flow: flow.clone(), start, report, failure: saved, reached, plans })
    }

    async fn search(&mut self, flow: &Flow, start: &Snapshots, ids: Ids) -> anyhow::Result<Search> {
        let runs_unaided = stalls::runs_unaided(flow, &self.checks.judge, &self.runner.services);
        let mut explorer = Explorer::new(self.runner, self.checks, (flow, start), self.limits, ids);
        let (start, mut bar) = (explorer.start(), Progress::new("exploring", PERMILLE.into()));
        let progress = &mut |done: f64| bar.at((done * f64::from(PERMILLE)) as u64);
        let mut searched = search(&mut explorer, start.clone(), progress).await?;
        let mut failure = searched.failure.take();
        let is_stall = failure.is_none() && searched.ended_by.is_none() && runs_unaided;
        if is_stall {
            explorer.leave_undisturbed();
            failure = search(&mut explorer, start, &mut drop).await?.failure;
        }
        let failure = failure.map(|(path, problems)| Counterexample {
            interleaving: explorer.interleaving(&path),
            problems,
            trace: explorer.trace(&path),
            is_stall,
        });
        Ok(Search {
            searched,
            failure,
            plans: explorer.plans(),
            narrowed: explorer.narrowed(),
            reached: explorer.reached,
        })
    }

    /// Runs a failing interleaving once more, with the ids of production. None unless it fails again.
    async fn confirm(
        &mut self,
        flow: &Flow,
        start: &Snapshots,
        Counterexample { trace, is_stall, .. }: &Counterexample,
    ) -> anyhow::Result<Option<Counterexample>> {
        let limits = Limits { budget: u64::MAX, ..self.limits };
        let mut explorer = Explorer::new(self.runner, self.checks, (flow, start), limits, Ids::Derived);
        if *is_stall {
            explorer.leave_undisturbed();
        }
        Ok(explorer.follow(trace).await?.map(|(path, problems)| Counterexample {
            interleaving: explorer.interleaving(&path),
            problems,
            trace: explorer.trace(&path),
            is_stall: *is_stall,
        }))
    }

    /// The problem that no interleaving ends as the capture does. One with several ends, or with more rounds, sets no goal.
    fn missed_ending(&self, flow: &Flow, reached: &Reached) -> Option<String> {
        let captured = self.checks.judge.flows(flow).into_iter().next()?;
        let [end] = <[String; 1]>::try_from(captured.timeline.ended_with).ok()?;
        let mut rounds = BTreeMap::<_, usize>::new();
        for metadata in first_versions(&flow.events).filter(|it| it.is_scheduled()).map(replay::StoredEvent::metadata) {
            *rounds.entry((metadata.event_type.to_string(), &metadata.key)).or_default() += 1;
        }
        let is_missed = !reached.ends.contains(&end) && rounds.values().all(|count| *count <= self.limits.rounds);
        is_missed.then(|| format!("no order ends with {}, as the captured flow did", display_name(&end)))
    }
}

fn without_rows(flow: &Flow) -> Flow {
    let state = |service: &String| {
        let mut sections = flow.sections(service);
        sections.tables.clear();
        Some((service.clone(), sections.into_state()?))
    };
    Flow { states: flow.states.keys().filter_map(state).collect(), ..flow.clone() }
}
