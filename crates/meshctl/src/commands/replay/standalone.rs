//! `replay --standalone`: writes a reproduced incident into a file that needs no dump.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use capture::{Flow, Header, Options, Pseudonyms};
use cli_base::confirm::confirm;
use cli_base::outcome::Failure;
use cli_base::output::{Escaped, say};
use project::Project;
use project::contracts::files::ContractFiles;
use sandbox::output::Output;
use sandbox::servers::Servers;
use sandbox::source::Source;
use sandbox::standalone::{Incident, Needs, Standalone};
use sandbox::stepped::SteppedMesh;
use serde::Serialize;

use super::update::{Noted, write_notes};
use crate::commands::capture::secret;

/// The most flows of a file. Each experiment runs them all.
const FLOWS_MAX: usize = 20;

/// The file to write.
pub(super) struct Target<'a> {
    path: &'a Path,
    output: Output,
    personal_fields: Vec<String>,
    /// With `--yes`.
    is_confirmed: bool,
}

/// A file that stands alone.
#[derive(Debug, Serialize)]
pub(super) struct StandaloneReport {
    file: PathBuf,
    /// The number of rows, by `<service>/<table>`.
    rows: BTreeMap<String, usize>,
    /// Each with the columns that have it.
    real_values: BTreeMap<String, BTreeSet<String>>,
}

impl<'a> Target<'a> {
    /// Refuses what can be seen before anything runs.
    pub(super) fn new(
        path: &'a Path,
        (source, flows): (&Source, usize),
        project: &Project,
        is_confirmed: bool,
    ) -> anyhow::Result<Self> {
        let capture = source.path.display();
        if source.header.is_none() {
            return Err(Failure::usage(format!("{capture} is a plain event log; --standalone takes a capture")));
        }
        if flows > FLOWS_MAX {
            return Err(Failure::usage(format!("{capture} has {flows} flows; --standalone takes at most {FLOWS_MAX}")));
        }
        if path.canonicalize().is_ok_and(|path| source.path.canonicalize().is_ok_and(|it| it == path)) {
            return Err(Failure::usage(format!(
                "--standalone would replace {capture}, which a fix needs again: name another file"
            )));
        }
        let personal_fields = ContractFiles::read(&project.name, &project.contracts)?.personal_fields()?;
        Ok(Self { path, output: Output::new(path)?, personal_fields, is_confirmed })
    }

    /// `flows` are those of `source`, as `mesh` has just reproduced them on the servers `filled`.
    pub(super) async fn write(
        mut self,
        (source, flows): (&Source, Vec<Flow>),
        mesh: SteppedMesh,
        [filled, empty]: [&mut Servers; 2],
        options: &Options,
        is_updated: bool,
    ) -> anyhow::Result<StandaloneReport> {
        let not_written = format!("{} was not written", self.path.display());
        let mut header = source.header.clone().context("it has no header")?;
        let notes = flows.first().map(Flow::notes).unwrap_or_default();
        if is_updated && notes.needed_rows.is_empty() {
            say(
                "warning: no --standalone before this update has noted any rows, so check that the earlier code fails the new file",
            );
        }
        let incident = Incident {
            flows: flows.into_iter().map(|flow| under_plain_names(flow, filled)).collect(),
            header: &header,
            options,
            pseudonyms: Pseudonyms::new(secret()?, self.personal_fields.clone()),
            needed_before: Needs { rows: notes.needed_rows, values: notes.needed_values },
        };
        let Standalone { flows, needs, tables, real_values, builds } =
            incident.stand_alone(mesh, filled, empty).await.context(not_written.clone())?;

        let report = StandaloneReport { file: self.path.to_owned(), rows: tables, real_values };
        if !report.real_values.is_empty() {
            say(RealValues(&report.real_values));
            let is_confirmed =
                confirm(&self.path.display().to_string(), "write these real values", 1, self.is_confirmed)?;
            anyhow::ensure!(is_confirmed, not_written);
        }
        header.builds.extend(builds);
        header.add_writer(Header::BY_REPLAY);
        header.add_writer(Header::BY_STANDALONE);
        header.pseudonyms = self.personal_fields;
        // They name the real ids of flows, and the proof has shown that they do not matter.
        header.gaps.clear();
        flows.iter().try_for_each(|flow| self.output.add(flow))?;
        self.output.finish(&header)?;
        if let Err(error) = note_needs(&source.path, needs) {
            say(format_args!("{} cannot note what the flows need: {error:#}", source.path.display()));
        }
        Ok(report)
    }
}

/// Keeps the writes on the rows of `servers`, as those on no dump.
fn under_plain_names(mut flow: Flow, servers: &Servers) -> Flow {
    let mut by_start = flow.writes();
    let inputs = servers.inputs().iter();
    flow.set_writes(&inputs.filter_map(|(service, it)| Some((service.clone(), by_start.remove(&it.start)?))).collect());
    flow
}

fn note_needs(capture: &Path, needs: Needs) -> anyhow::Result<()> {
    anyhow::ensure!(capture.is_file(), "it is not a regular file");
    let source = Source::open(capture)?;
    let first = source.parts()?.next().transpose()?.and_then(|part| part.flows.into_iter().next());
    let first = first.context("it has no flow")?;
    let mut notes = first.notes();
    notes.needed_rows = needs.rows;
    notes.needed_values = needs.values;
    write_notes(&source, &HashMap::from([(first.id, Noted { notes, writes: first.writes() })])).map(drop)
}

struct RealValues<'a>(&'a BTreeMap<String, BTreeSet<String>>);

impl fmt::Display for RealValues<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(value, columns): (&String, &BTreeSet<String>)| {
            let columns = Vec::from_iter(columns.iter().map(String::as_str)).join(", ");
            format!("{}: {value:?}", if columns.is_empty() { "a personal field" } else { &columns })
        };
        writeln!(f, "these real values remain, because a stand-in changes the result or does not fit its column:")?;
        BTreeSet::from_iter(self.0.iter().map(line)).iter().try_for_each(|line| writeln!(f, "  {}", Escaped(line)))?;
        write!(
            f,
            "so do flags, single digits and the positions of sequences, and the unmarked fields of events and requests"
        )
    }
}

impl fmt::Display for StandaloneReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = self.rows.values().sum::<usize>();
        let values = self.real_values.len();
        writeln!(f, "{}: the same without a dump; rows: {rows}, real values: {values}", Escaped(self.file.display()))
    }
}
