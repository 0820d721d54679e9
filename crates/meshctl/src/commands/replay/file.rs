//! Performs the runs of one file, each in a fresh mesh.

use std::collections::HashMap;

use cli_base::output::{Format, Progress, say};
use replay::{Flow, FlowReport, Header, Notes, Options, Replayed, Sandbox};
use sandbox::errors::{did_not_start, failed};
use sandbox::judge::Judge;
use sandbox::servers::Servers;
use sandbox::source::Source;
use sandbox::stepped::SteppedMesh;
use uuid::Uuid;

use super::report::{FailedRun, FileReport, Run};
use super::update::{Update, write_notes};
use super::verdict::Evidence;
use super::watched::Watched;

pub(super) struct FileReplay<'a> {
    pub(super) source: &'a Source,
    pub(super) judge: &'a Judge,
    pub(super) evidence: Evidence<'a>,
    /// With `--update`.
    pub(super) updates: bool,
    pub(super) format: Format,
}

/// The results of taking each flow through one mesh.
struct Pass<'a> {
    run: Run,
    update: Option<Update<'a>>,
    /// The notes that the file should have and lacks.
    notes: HashMap<Uuid, Notes>,
    /// The replayed flows whose difference may be a value that varies from run to run.
    to_repeat: HashMap<Uuid, Flow>,
}

impl<'a> FileReplay<'a> {
    /// Makes one run with each of the options. Returns the mesh of the last.
    pub(super) async fn run(
        mut self,
        servers: &mut Servers,
        runs: Vec<Options>,
        report: &mut FileReport,
    ) -> anyhow::Result<Option<SteppedMesh>> {
        let mut progress = Progress::new("replaying", (runs.len() * report.flow_count) as u64);
        let mut last = None;
        for (number, options) in runs.iter().enumerate() {
            let pass = loop {
                drop(last.take());
                let mesh = last.insert(servers.open().await.map_err(did_not_start)?);
                let run = report.begin_run(options.mutations.map(|mutations| mutations.seed));
                let show = |done| progress.at((number * report.flow_count + done) as u64);
                let pass = self.pass((mesh, servers), options, run, show).await?;
                if pass.to_repeat.is_empty() {
                    break pass;
                }
                self.evidence.first_runs.extend(pass.to_repeat);
            };
            report.add_run(pass.run);
            match (pass.update.filter(|_| !report.passed), &last) {
                (Some(_), _) if report.has_undecided_flow() => {
                    say(format_args!("{} was not updated, because the replay cannot tell", self.source.path.display()));
                }
                (Some(update), Some(mesh)) => {
                    update.finish(mesh.services())?;
                    (report.updated, report.passed) = (true, true);
                }
                _ if number == 0 && !pass.notes.is_empty() => self.keep(&pass.notes),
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
        let update = source.header.clone().filter(|_| self.updates).map(|it| Update::new(source, it)).transpose()?;
        let (mut pass, mut done) = (Pass { run, update, notes: HashMap::new(), to_repeat: HashMap::new() }, 0);
        for part in source.parts()? {
            for flow in part?.flows {
                mesh.begin_flow();
                let replayed = replay::run(&mut mesh, &flow, options).await.map_err(|it| failed(&source.path, it))?;
                match pass.run.seed {
                    Some(seed) => {
                        let problems = self.judge.problems(&flow, &replayed.flow, mesh.services());
                        let failure = FailedRun { seed, flow_id: flow.id, problems, steps: replayed.steps };
                        pass.run.failed.extend(Some(failure).filter(|it| !it.problems.is_empty()));
                    }
                    None => self.compare(&mut pass, flow, replayed, &mut mesh).await?,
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
        replayed: Replayed,
        mesh: &mut Watched<'_>,
    ) -> anyhow::Result<()> {
        let in_file = captured.notes();
        let known = self.evidence.known_notes(&captured);
        captured.set_notes(&self.evidence.with_varying_fields(&captured, &replayed.flow, known.clone(), self.updates));

        let mut report = FlowReport::new(&captured, self.source.header.as_ref(), &replayed, mesh.services());
        report.captured_state = self.judge.state(&captured);
        report.replayed_state = self.judge.state(&replayed.flow);
        let lacks = match report.differences.first() {
            Some(first) => mesh.lacks(&captured, first).await?,
            None => Default::default(),
        };
        self.evidence.judge(&mut report, &captured, &replayed.flow, lacks);

        if self.evidence.should_repeat(&report, &captured, self.updates) {
            pass.to_repeat.insert(captured.id, replayed.flow.clone());
        }
        let notes = if report.same { self.evidence.as_reproduced(captured.notes()) } else { known };
        if notes != in_file && (notes.is_incident || notes.varying != in_file.varying) {
            pass.notes.insert(captured.id, notes);
        }
        if let Some(update) = &mut pass.update {
            let mut expected = replayed.into_expectation(&captured, mesh.services());
            expected.set_notes(&self.evidence.as_updated(captured.notes()));
            update.add(&expected)?;
        }
        pass.run.add(&self.source.path, report);
        Ok(())
    }

    /// Writes what the replay has found into the file. The verdict stands even if that is not possible.
    fn keep(&self, notes: &HashMap<Uuid, Notes>) {
        let file = self.source.path.display();
        match write_notes(self.source, notes) {
            Ok(true) if self.format == Format::Text => say(format_args!("{file} now notes what was reproduced")),
            Ok(_) => {}
            Err(error) => say(format_args!("{file} cannot note what was reproduced: {error:#}")),
        }
    }
}
