//! The report that `replay` prints.

use std::fmt;
use std::path::{Path, PathBuf};

use capture::{Capture, FlowReport};
use cli_base::output::{Escaped, Format};
use sandbox::contracts::Findings;
use sandbox::servers::RunningSandbox;
use sandbox::source::Source;
use serde::Serialize;
use uuid::Uuid;

use super::against::Comparison;
use super::standalone::StandaloneReport;
use super::summary::Summary;

/// The maximum number of flows, or failed runs, that the text shows for one file. JSON has all.
const SHOWN_MAX: usize = 5;

/// The results of all files.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    /// Whether all files passed; determines the exit code.
    pub(crate) passed: bool,
    files: Vec<FileReport>,
    pub(super) summary: Summary,
    /// With `--against`.
    #[serde(skip_serializing_if = "Option::is_none")]
    rows: Option<Comparison>,
    /// With `--standalone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) standalone: Option<StandaloneReport>,
    /// The sandbox, with `--keep`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sandbox: Option<RunningSandbox>,
}

/// The results of one file.
#[derive(Debug, Default, Serialize)]
pub(super) struct FileReport {
    pub(super) file: PathBuf,
    pub(super) passed: bool,
    pub(super) updated: bool,
    pub(super) flow_count: usize,
    event_count: usize,
    /// Data that is missing from the file.
    pub(super) gaps: Vec<String>,
    /// Events that the current schemas reject.
    unreadable: Vec<String>,
    runs: u64,
    runs_passed: u64,
    /// The flows of the first run that differs, or else of the first run.
    flows: Vec<FlowReport>,
    /// The seeds of the mutated runs.
    seeds: Vec<u64>,
    failed_runs: Vec<FailedRun>,
    /// Of the same run as `flows`.
    #[serde(skip)]
    summary: Summary,
    /// Whether `flows` has all, or only those that the text can show.
    #[serde(skip)]
    keeps_all: bool,
}

/// One run of a file.
#[derive(Default)]
pub(super) struct Run {
    /// None unless it is mutated.
    pub(super) seed: Option<u64>,
    pub(super) failed: Vec<FailedRun>,
    flows: Vec<FlowReport>,
    summary: Summary,
    keeps_all: bool,
}

impl Run {
    pub(super) fn add(&mut self, file: &Path, flow: FlowReport) {
        self.summary.add(file, &flow);
        if self.keeps_all || self.flows.iter().filter(|kept| rank(kept) == rank(&flow)).count() < SHOWN_MAX {
            self.flows.push(flow);
        }
    }
}

/// Sorts the flows that differ first, then those that are undecided, then those that are the same.
fn rank(flow: &FlowReport) -> (bool, bool) {
    (flow.same, !flow.missing.is_empty())
}

/// A flow that failed in a mutated run.
#[derive(Debug, Serialize)]
pub(super) struct FailedRun {
    pub(super) seed: u64,
    pub(super) flow_id: Uuid,
    pub(super) problems: Vec<String>,
    pub(super) steps: Vec<String>,
}

impl Report {
    pub(super) fn new(files: Vec<FileReport>) -> Self {
        let summary = files.iter().map(|file| &file.summary).fold(Summary::default(), Summary::merge);
        Self {
            passed: files.iter().all(|file| file.passed),
            files,
            summary,
            rows: None,
            standalone: None,
            sandbox: None,
        }
    }

    pub(super) fn with_rows(self, rows: Option<Comparison>) -> Self {
        Self { passed: self.passed && rows.iter().all(|it| it.differences.is_empty()), rows, ..self }
    }

    /// Whether the replay has failed only in flows of which it cannot tell.
    pub(super) fn cannot_tell(&self) -> bool {
        let is_excused = |file: &FileReport| file.passed || file.summary.is_undecided();
        !self.passed && self.files.iter().all(is_excused) && self.rows.iter().all(|rows| rows.differences.is_empty())
    }

    /// Replaces the file's name in the report, for a file whose real path is useless to the reader.
    pub(crate) fn with_display_name(mut self, name: &str) -> Self {
        self.files.iter_mut().for_each(|file| file.file = name.into());
        self
    }

    /// The report of `--dry`: a file passes if the contracts can read it.
    pub(super) fn dry(files: Vec<FileReport>) -> Self {
        Self::new(files.into_iter().map(|file| FileReport { passed: file.unreadable.is_empty(), ..file }).collect())
    }
}

impl FileReport {
    pub(super) fn new(source: &Source, format: Format) -> Self {
        let gaps = source.header.iter().flat_map(|header| &header.gaps).map(ToString::to_string).collect();
        Self { file: source.path.clone(), passed: true, gaps, keeps_all: format == Format::Json, ..Self::default() }
    }

    pub(super) fn add_part(&mut self, part: &Capture) {
        self.flow_count += part.flows.len();
        self.event_count += part.flows.iter().map(|flow| flow.events.len()).sum::<usize>();
    }

    pub(super) fn add_findings(&mut self, findings: Findings) {
        self.gaps.extend(findings.gaps);
        self.unreadable.extend(findings.unreadable);
    }

    pub(super) fn begin_run(&self, seed: Option<u64>) -> Run {
        Run { seed, keeps_all: self.keeps_all, ..Run::default() }
    }

    pub(super) fn add_run(&mut self, run: Run) {
        let passed = run.summary.differing == 0 && run.failed.is_empty();
        if self.runs == 0 || (!passed && (self.passed || self.summary.is_undecided())) {
            self.flows = run.flows;
            self.summary = run.summary;
        }
        self.seeds.extend(run.seed);
        self.failed_runs.extend(run.failed);
        self.runs += 1;
        self.runs_passed += u64::from(passed);
        self.passed &= passed;
    }

    pub(super) fn has_undecided_flow(&self) -> bool {
        self.summary.undecided > 0
    }

    /// Says for which flows `the same` does not cover the rows that they write.
    fn limit_of_verdict(&self) -> String {
        let Summary { flows, only_events, .. } = self.summary;
        if only_events == 0 || !self.passed || self.updated {
            return String::new();
        }
        let which = if only_events == flows { String::new() } else { format!(" in {only_events} of the flows") };
        format!("; only events were compared{which}")
    }

    fn verdict(&self) -> String {
        let Self { flow_count: flows, event_count: events, runs, runs_passed, .. } = self;
        let Summary { differing, undecided, .. } = self.summary;
        match (self.seeds.first(), runs) {
            (_, 0) if self.passed => format!("whole, and the contracts read it; flows: {flows}, events: {events}"),
            (_, 0) => format!("whole, and the contracts refuse {} of {events} events", self.unreadable.len()),
            (Some(seed), _) => format!("{runs_passed} of {runs} mutated runs ended well, from seed {seed} on"),
            (None, 1) if self.updated => format!("updated; flows that changed: {differing} of {flows}"),
            (None, 1) if self.passed => format!("the same; flows: {flows}, events: {events}"),
            (None, 1) if self.summary.is_undecided() => format!("cannot tell for {undecided} of {flows} flows"),
            (None, 1) if undecided > 0 => {
                format!("flows that differ: {} of {flows}; cannot tell for {undecided}", differing - undecided)
            }
            (None, 1) => format!("flows that differ: {differing} of {flows}"),
            (None, _) => format!("the same in {runs_passed} of {runs} runs"),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Print the failed files first.
        let (passed, failed): (Vec<_>, Vec<_>) = self.files.iter().partition(|file| file.passed);
        for file in failed.into_iter().chain(passed) {
            file.details(f, self.files.len() == 1)?;
            let limit = if self.rows.is_some() { String::new() } else { file.limit_of_verdict() };
            writeln!(f, "{}: {}{limit}", Escaped(file.file.display()), file.verdict())?;
        }
        if self.summary.flows > 1 && self.summary.differing > 0 {
            write!(f, "\n{}", self.summary)?;
        }
        self.rows.iter().try_for_each(|rows| write!(f, "{rows}"))?;
        self.standalone.iter().try_for_each(|standalone| write!(f, "{standalone}"))?;
        let Some(RunningSandbox { state_dir, record }) = &self.sandbox else { return Ok(()) };
        writeln!(f, "\nThe sandbox stays up until Ctrl-C. Its services answer requests, and consume nothing more.")?;
        for (name, replica) in record.services.iter().filter_map(|(name, replicas)| Some((name, replicas.first()?))) {
            writeln!(f, "{name:<13} {}  {}", replica.http_url, replica.database_url.as_deref().unwrap_or_default())?;
        }
        writeln!(f, "look at it:   meshctl --state-dir {} flows list --since 3650d", state_dir.display())
    }
}

impl FileReport {
    fn details(&self, f: &mut fmt::Formatter<'_>, is_alone: bool) -> fmt::Result {
        let shows_same = is_alone && self.flow_count <= SHOWN_MAX;
        let mut shown = Vec::from_iter(self.flows.iter().filter(|flow| shows_same || !flow.same));
        shown.sort_by_key(|flow| rank(flow));
        for flow in shown.into_iter().take(SHOWN_MAX) {
            writeln!(f, "{flow}")?;
        }
        for (index, FailedRun { seed, flow_id, problems, steps }) in self.failed_runs.iter().take(SHOWN_MAX).enumerate()
        {
            writeln!(f, "--seed {seed}: flow {flow_id} did not end well")?;
            problems.iter().try_for_each(|problem| writeln!(f, "  {}", Escaped(problem)))?;
            if index == 0 {
                writeln!(f)?;
                steps.iter().zip(1..).try_for_each(|(step, number)| writeln!(f, "  {number:>3}. {}", Escaped(step)))?;
            }
            writeln!(f)?;
        }
        let mut seeds: Vec<String> = self.failed_runs.iter().skip(SHOWN_MAX).map(|run| run.seed.to_string()).collect();
        seeds.dedup();
        if !seeds.is_empty() {
            writeln!(f, "further seeds that fail: {}", seeds.join(", "))?;
        }
        self.unreadable.iter().try_for_each(|line| writeln!(f, "{}", Escaped(line)))?;
        self.gaps.iter().try_for_each(|gap| writeln!(f, "gap: {}", Escaped(gap)))
    }
}
