//! Performs the runs of one file, each in a fresh mesh.

use std::collections::{BTreeSet, HashMap};

use capture::{Flow, FlowReport, Header, Options, Replayed, Sandbox};
use cli_base::output::{Format, Progress, say};
use sandbox::errors::{did_not_start, failed};
use sandbox::judge::Judge;
use sandbox::servers::Servers;
use sandbox::source::Source;
use sandbox::stepped::SteppedMesh;
use sandbox::writes::{self, Recorders, Written};
use uuid::Uuid;

use super::report::{FailedRun, FileReport, Run};
use super::rows::RowComparison;
use super::update::{Noted, Update, write_notes};
use super::verdict::{Evidence, FirstRun};
use super::watched::Watched;

pub(super) struct FileReplay<'a> {
    pub(super) source: &'a Source,
    pub(super) judge: &'a Judge,
    pub(super) evidence: Evidence<'a>,
    /// With `--standalone`.
    pub(super) keeps_flows: bool,
    pub(super) format: Format,
}

/// The results of taking each flow through one mesh.
struct Pass<'a> {
    run: Run,
    update: Option<Update<'a>>,
    /// The findings that the file lacks.
    noted: HashMap<Uuid, Noted>,
    /// The flows of which a second run has to show the values that vary.
    to_repeat: HashMap<Uuid, FirstRun>,
    /// The services in whose database a flow with other events has left other rows.
    diverged: BTreeSet<String>,
    /// The flows as the file should have them, with `--standalone`.
    flows: Vec<Flow>,
}

/// The results of the last run of a file.
#[derive(Default)]
pub(super) struct LastRun {
    pub(super) mesh: Option<SteppedMesh>,
    /// As [`Pass::flows`].
    pub(super) flows: Vec<Flow>,
}

impl<'a> FileReplay<'a> {
    /// Makes one run with each of the options.
    pub(super) async fn run(
        mut self,
        servers: &mut Servers,
        runs: Vec<Options>,
        report: &mut FileReport,
    ) -> anyhow::Result<LastRun> {
        let mut progress = Progress::new("replaying", (runs.len() * report.flow_count) as u64);
        let mut last = LastRun::default();
        for (number, options) in runs.iter().enumerate() {
            let pass = loop {
                drop(last.mesh.take());
                let mesh = last.mesh.insert(servers.open_to_count_steps().await.map_err(did_not_start)?);
                let run = report.begin_run(options.mutations.map(|mutations| mutations.seed));
                let show = |done| progress.at((number * report.flow_count + done) as u64);
                let pass = self.pass((mesh, servers), options, run, show).await?;
                if pass.to_repeat.is_empty() {
                    break pass;
                }
                self.evidence.first_runs.extend(pass.to_repeat);
            };
            report.add_run(pass.run);
            last.flows = pass.flows;
            match (pass.update.filter(|_| !report.passed), &last.mesh) {
                (Some(_), _) if report.has_undecided_flow() => {
                    say(format_args!("{} was not updated, because the replay cannot tell", self.source.path.display()));
                }
                (Some(update), Some(mesh)) => {
                    update.finish(mesh.services())?;
                    report.updated = true;
                    report.passed = true;
                }
                _ if number == 0 && !pass.noted.is_empty() => self.keep(&pass.noted),
                _ => {}
            }
        }
        Ok(last)
    }

    async fn pass(
        &self,
        (mesh, servers): (&mut SteppedMesh, &Servers),
        options: &Options,
        run: Run,
        mut show_progress: impl FnMut(usize),
    ) -> anyhow::Result<Pass<'a>> {
        let source = self.source;
        let may_lack_rows = options.mutations.is_none() && !source.header.as_ref().is_some_and(Header::is_from_replay);
        let services = if may_lack_rows { servers.services_without_rows() } else { Vec::new() };
        let mut mesh = Watched::new(mesh, servers, services).await.map_err(|error| did_not_start(error.into()))?;
        // A mutated run is not compared.
        let recorded = if options.mutations.is_none() { mesh.services().clone() } else { Default::default() };
        let mut recorders = Recorders::start(servers, &recorded).await.map_err(did_not_start)?;
        let update =
            source.header.clone().filter(|_| self.evidence.updates()).map(|it| Update::new(source, it)).transpose()?;
        let mut pass = Pass {
            run,
            update,
            noted: HashMap::new(),
            to_repeat: HashMap::new(),
            diverged: BTreeSet::new(),
            flows: Vec::new(),
        };
        let mut done = 0;
        for part in source.parts()? {
            for flow in part?.flows {
                mesh.begin_flow();
                let (replayed, written) =
                    recorders.run(&mut mesh, &flow, options).await.map_err(|it| failed(&source.path, it))?;
                match pass.run.seed {
                    Some(seed) => {
                        let problems = self.judge.problems(&flow, &replayed.flow, mesh.services());
                        let failure = FailedRun { seed, flow_id: flow.id, problems, steps: replayed.steps };
                        pass.run.failed.extend(Some(failure).filter(|it| !it.problems.is_empty()));
                    }
                    None => self.compare(&mut pass, flow, (replayed, written), &mut mesh).await?,
                }
                done += 1;
                show_progress(done);
            }
        }
        Ok(pass)
    }

    /// Judges a flow by its capture.
    async fn compare(
        &self,
        pass: &mut Pass<'_>,
        mut captured: Flow,
        (replayed, written): (Replayed, Written),
        mesh: &mut Watched<'_>,
    ) -> anyhow::Result<()> {
        let in_file = captured.notes();
        let known = self.evidence.known_notes(&captured);
        captured.set_notes(&self.evidence.with_varying_fields(&captured, &replayed.flow, known.clone()));

        let mut report = FlowReport::new(&captured, self.source.header.as_ref(), &replayed, mesh.services());
        let has_same_events = report.same;
        let mut rows = RowComparison::new([&captured, &replayed.flow], written, &self.evidence);
        if has_same_events {
            rows.leave_out(&pass.diverged);
        } else {
            pass.diverged.extend(rows.differences.iter().map(|difference| difference.service.clone()));
        }
        add_rows(&mut report, &rows);
        report.captured_state = self.judge.state(&captured);
        report.replayed_state = self.judge.state(&replayed.flow);
        let lacks = match report.differences.first() {
            Some(first) => mesh.lacks(&captured, first).await?,
            None => Default::default(),
        };
        self.evidence.judge(&mut report, &captured, &replayed.flow, lacks);

        let gets_rows = rows.has_new_rows() && (report.same || self.evidence.updates());
        if !self.evidence.first_runs.contains_key(&captured.id)
            && (gets_rows || self.evidence.may_be_chance(&report, &captured))
        {
            let flow = (!has_same_events).then(|| replayed.flow.clone());
            pass.to_repeat.insert(captured.id, FirstRun { flow, written: rows.written() });
        }
        let noted = match report.same {
            true => Noted { notes: self.evidence.as_reproduced(captured.notes()), writes: rows.as_reproduced() },
            false => Noted { notes: known, writes: captured.writes() },
        };
        let has_new_notes =
            noted.notes != in_file && (noted.notes.is_incident || noted.notes.varying != in_file.varying);
        let is_news = has_new_notes || noted.writes != captured.writes();
        if let Some(update) = &mut pass.update {
            captured = replayed.into_expectation(&captured, mesh.services());
            captured.set_notes(&self.evidence.as_updated(captured.notes()));
            captured.set_writes(&rows.as_updated());
            update.add(&captured)?;
        } else {
            captured.set_writes(&noted.writes);
        }
        if is_news {
            pass.noted.insert(captured.id, noted);
        }
        if self.keeps_flows {
            pass.flows.push(captured);
        }
        pass.run.add(&self.source.path, report);
        Ok(())
    }

    /// Writes what the replay has found into the file. The verdict stands even if that is not possible.
    fn keep(&self, noted: &HashMap<Uuid, Noted>) {
        let file = self.source.path.display();
        match write_notes(self.source, noted) {
            Ok(true) if self.evidence.has_dump() && noted.values().any(|it| !it.writes.is_empty()) => {
                say(format_args!(
                    "{file} now notes what was reproduced; the rows that were written can hold real values of the dump"
                ));
            }
            Ok(true) if self.format == Format::Text => say(format_args!("{file} now notes what was reproduced")),
            Ok(_) => {}
            Err(error) => say(format_args!("{file} cannot note what was reproduced: {error:#}")),
        }
    }
}

fn add_rows(report: &mut FlowReport, rows: &RowComparison) {
    report.add_differences(rows.differences.clone());
    report.varying.extend(rows.not_compared.iter().cloned());
    report.only_events = rows.only_events;
    if rows.is_too_large() {
        let limit = writes::ROWS_MAX;
        report.remarks.push(format!(
            "the flow writes more than the {limit} rows of a service, or the 512 KiB, that a file can expect"
        ));
    }
}
