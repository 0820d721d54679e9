//! One run of `explore`: starts the sandbox, explores each flow, races them, and makes the report.
//!
//! Its results are kept apart from its work, so that a report can be made at any moment, as after an interrupt.

use std::path::{Path, PathBuf};

use capture::{Capture, Flow, Header, Services};
use cli_base::clock;
use cli_base::outcome::Failure;
use cli_base::output::say;
use project::Project;
use sandbox::contracts::{Contracts, Findings};
use sandbox::errors::{did_not_start, exit_on_signal, failed};
use sandbox::output::Output;
use sandbox::servers::Servers;
use sandbox::source::read_whole;

use crate::checklist::{Check, Coverage, State};
use crate::checks::Checks;
use crate::explorer::Limits;
use crate::flow::{Exploration, Explored};
use crate::progress::Status;
use crate::report::races::Races;
use crate::report::{FlowReport, Report};
use crate::runner::Runner;
use crate::{Demo, DemoSandbox, Explore, coverage, races};

pub(crate) struct Command<'a> {
    arguments: &'a Explore,
    project: &'a Project,
    status: Status,
    checks: Checks,
    /// The services that run.
    services: Services,
    flows: Vec<Explored>,
    races: Option<Races>,
    /// The capture of the first failure.
    saved: Option<PathBuf>,
}

impl<'a> Command<'a> {
    /// Refuses a mistake in the project's settings or in the arguments, before anything is started.
    pub(crate) fn new(arguments: &'a Explore, project: &'a Project, status: Status) -> anyhow::Result<Self> {
        let checks = Checks::read(project)?;
        arguments.load.iter().try_for_each(|load| load.check(project))?;
        Output::new(&arguments.output)?;
        let services = Services::new();
        Ok(Self { arguments, project, status, checks, services, flows: Vec::new(), races: None, saved: None })
    }

    pub(crate) async fn run(&mut self, demo: impl Demo) -> anyhow::Result<()> {
        let Explore { files, load, no_build, budget, network, .. } = self.arguments;
        let mut captures = self.captures(demo).await?;
        captures.iter_mut().flat_map(|(_, capture)| &mut capture.flows).for_each(crate::beginnings::drop_past);
        captures.iter().flat_map(|(_, capture)| &capture.flows).for_each(|flow| self.checks.calls.add(flow));
        self.status.set("starting the sandbox");
        let must_build = !no_build && !files.is_empty();
        let mut servers = Servers::start(self.project, must_build, &[], load, network).await.map_err(did_not_start)?;
        let mut runner = Runner::open(&mut servers, self.status.clone()).await.map_err(did_not_start)?;
        if runner.services.is_empty() {
            return Err(Failure::usage("explore needs a service with a database, and with the runtime or a sidecar"));
        }
        self.services.clone_from(&runner.services);
        self.checks.prepare(&mut runner).await?;
        let total = captures.iter().map(|(_, capture)| capture.flows.len()).sum();
        for (file, capture) in &captures {
            self.explore(&mut runner, capture, total).await.map_err(|error| broke_down(file, error))?;
        }
        if self.arguments.races && !self.status.is_interrupted() {
            let raced = races::race(
                &mut runner,
                &self.checks,
                &self.flows,
                *budget,
                &self.status,
                self.races.insert(Races::default()),
            );
            raced.await.map_err(|error| broke_down("--races".as_ref(), error))?;
        }
        if let Some(anomaly) = self.races.iter().find_map(|races| races.flows.failed.first())
            && self.saved.is_none()
        {
            let is_competitor = |flow: &Flow| anomaly.flows.iter().any(|competitor| competitor.flow_id == flow.id);
            let sources = captures.iter().map(|(_, capture)| capture).filter(|it| it.flows.iter().any(is_competitor));
            // The file is private if either of its sources has no pseudonyms.
            let source = sources.min_by_key(|it| it.header.as_ref().map(|header| header.pseudonyms.len()));
            self.saved = source.map(|source| self.save(&anomaly.capture, source)).transpose()?;
        }
        Ok(())
    }

    async fn captures(&self, demo: impl Demo) -> anyhow::Result<Vec<(PathBuf, Capture)>> {
        if self.arguments.files.is_empty() {
            self.status.set("running the demo requests");
            let sandbox = DemoSandbox {
                real_calls: self.checks.real_calls.clone(),
                network: self.arguments.network.network().await?,
                loads: self.arguments.load.clone(),
            };
            let capture = demo(self.project, !self.arguments.no_build, sandbox).await?;
            return Ok(vec![("the demo".into(), capture)]);
        }
        let _exit = exit_on_signal()?;
        let contracts = Contracts::of(self.project, &self.checks.judge.catalogue)?;
        let read = |file: &PathBuf| {
            let capture = read_whole(file)?;
            let listed = capture.header.iter().flat_map(|header| &header.gaps).map(ToString::to_string);
            listed
                .chain(contracts.check(file, &capture, Findings::default())?.gaps)
                .for_each(|gap| say(format_args!("gap: {gap}")));
            Ok((file.clone(), capture))
        };
        self.arguments.files.iter().map(read).collect()
    }

    /// Explores the flows of one file, of `total` in all files.
    async fn explore(&mut self, runner: &mut Runner, capture: &Capture, total: usize) -> anyhow::Result<()> {
        let limits = Limits { budget: self.arguments.budget, rounds: self.arguments.rounds };
        let first_of_file = self.flows.len();
        for (number, flow) in capture.flows.iter().enumerate() {
            let is_explored = self.flows[first_of_file..].iter().any(|explored| explored.partner == Some(flow.id));
            if is_explored || self.status.is_interrupted() {
                continue;
            }
            let label = format!("flow {} of {total}", self.flows.len() + 1);
            let mut exploration = Exploration { runner, checks: &self.checks, limits, label };
            let explored = exploration.explore(&capture.flows, number).await?;
            if let Some(failure) = explored.failure.as_ref().filter(|it| self.saved.is_none() && !it.events.is_empty())
            {
                self.saved = Some(self.save(failure, capture)?);
            }
            self.flows.push(explored);
        }
        Ok(())
    }

    fn save(&self, failure: &Flow, source: &Capture) -> anyhow::Result<PathBuf> {
        let builds = self.services.iter().filter_map(|(name, it)| Some((name.clone(), it.as_ref()?.build.clone())));
        let mut header = Header {
            time: clock::now(),
            selection: "an interleaving that fails".to_owned(),
            builds: builds.collect(),
            pseudonyms: source.header.iter().flat_map(|header| header.pseudonyms.clone()).collect(),
            gaps: Vec::new(),
        };
        header.add_writer(Header::BY_REPLAY);
        let mut output = Output::new(&self.arguments.output)?;
        output.add(failure)?;
        output.finish(&header).map(|_| self.arguments.output.clone())
    }

    /// The report on all that has run so far.
    pub(crate) fn into_report(mut self) -> Report {
        let is_interrupted = self.status.is_interrupted();
        if let Some(races) = self.races.as_mut().filter(|_| is_interrupted) {
            races.cut_short.insert("an interrupt ended the races".to_owned());
        }
        let mut report = Report { thorough: self.checks.is_thorough, ..Report::default() };
        report.checklist = self.coverage().list(&self.checks.waivers.checks);
        for (service, description) in &self.services {
            let subscribers = description.iter().flat_map(|it| &it.subscribers);
            report.subscribers_not_reached.extend(subscribers.map(|(name, _)| format!("{service}/{name}")));
        }
        let declared = self.checks.judge.catalogue.services.iter().flat_map(|entry| &entry.events);
        report.events_not_reached.extend(declared.map(|event| event.event_type.qualified_name()));
        let is_left_out = |name: &&String| !self.services.is_empty() && !self.services.contains_key(*name);
        report.left_out = self.checks.services.iter().filter(is_left_out).cloned().collect();
        for Explored { report: flow, reached, .. } in self.flows {
            report.subscribers_not_reached.retain(|name| !reached.subscribers.contains(name));
            report.events_not_reached.retain(|name| !reached.events.contains(name));
            report.cut_short.extend(flow.gaps());
            report.flows.push(flow);
        }
        report.cut_short.extend(self.races.iter().flat_map(|races| races.cut_short.clone()));
        if is_interrupted {
            report.cut_short.insert("an interrupt ended the search".to_owned());
        }
        let has_skipped = report.checklist.iter().any(|entry| entry.state == State::Skipped);
        let is_incomplete = is_interrupted
            || self.arguments.strict && !report.cut_short.is_empty()
            || self.checks.is_thorough && has_skipped;
        let has_failed = report.flows.iter().any(FlowReport::has_failed) || self.races.iter().any(Races::has_failed);
        Report {
            passed: !has_failed && !is_incomplete,
            races: self.races,
            checks: self.checks.files(),
            not_run: self.checks.not_run,
            saved: self.saved,
            ..report
        }
    }

    fn coverage(&self) -> Coverage {
        let mut all = Coverage::default();
        self.flows.iter().for_each(|flow| all.merge(&flow.coverage));
        let events = Vec::from_iter(self.flows.iter().map(|flow| &flow.reached.events));
        coverage::of_rules(&self.checks.before, &events, &mut all);
        all.made_if(Check::Races, self.races.is_some());
        for what in self.races.iter().flat_map(|races| &races.flows.not_followed) {
            all.note(Check::Races, format!("not judged: {what}"));
        }
        if self.races.iter().any(Races::has_failed) {
            all.found(Check::Races, true);
        }
        if self.status.is_interrupted() {
            let asked_for = Check::ALL.into_iter().filter(|check| match check {
                Check::Races => self.arguments.races,
                Check::Sql => self.checks.has_queries(),
                Check::Before => !self.checks.before.is_empty(),
                Check::Renewals => !self.checks.roles.recurring.is_empty(),
                _ => true,
            });
            for check in Vec::from_iter(asked_for.filter(|check| !all.is_made(*check))) {
                all.skipped(check, "an interrupt came first");
            }
        }
        all
    }
}

/// Gives an error of the sandbox its exit code, so that it is not taken for an interleaving that failed.
fn broke_down(file: &Path, error: anyhow::Error) -> anyhow::Error {
    if error.is::<Failure>() {
        error
    } else {
        failed(file, error.downcast().unwrap_or_else(capture::RunError::Sandbox))
    }
}
