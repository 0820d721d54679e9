//! `capture`: saves flows of a running mesh to a file. It reads the stream and asks the services, and changes nothing.

mod families;
mod parts;
mod past;
mod segments;
mod select;
mod spool;

use std::fmt;
use std::fs::Permissions;
use std::io::Read;
use std::num::NonZeroUsize;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use capture::file::Counts;
use capture::secrets::Secrets;
use capture::{Flow, Gap, Header, Pseudonyms};
use clap::Args;
use cli_base::clock;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, Progress, say};
use client::broker::Broker;
use client::declarations;
use client::selection::Selection;
use envelope::Timestamp;
use project::Project;
use project::permissions::OPERATOR;
use sandbox::output::Output;
use serde::Serialize;

use crate::commands::flows::list::Selector;
use parts::Services;
pub(crate) use select::Wanted;

/// The arguments of `capture`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("which").required(true).multiple(true)
    .args(["flows", "dead", "since", "state", "anomalous", "event_type", "service", "cause", "sample"]))]
#[command(after_long_help = include_str!("capture/help.txt"))]
pub(crate) struct Capture {
    /// The flows, each by its id or by the key that started it
    #[arg(value_name = "FLOW", conflicts_with = "Selector")]
    flows: Vec<String>,
    /// Capture the flow of this dead letter, e.g. payments/17; may be repeated
    #[arg(long, value_name = "SERVICE/NUMBER", conflicts_with = "Selector")]
    dead: Vec<String>,
    #[command(flatten)]
    selector: Selector,
    /// Of the selected flows, take only the newest N of each shape: the same state, and the same events from the same subscribers
    #[arg(long, value_name = "N", conflicts_with_all = ["flows", "dead"])]
    sample: Option<NonZeroUsize>,
    /// The file to write, or - for standard output
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// Do not replace personal fields with pseudonyms; secrets are removed all the same
    #[arg(long)]
    raw: bool,
    /// Search the whole stream for a named flow's events on other keys, however long that takes
    #[arg(long)]
    all: bool,
}

/// A summary of the written capture file.
#[derive(Debug, Serialize)]
pub(crate) struct Captured {
    file: PathBuf,
    #[serde(flatten)]
    counts: Counts,
    /// The fields that hold pseudonyms.
    pseudonyms: Vec<String>,
    gaps: Vec<Gap>,
    /// The time to which a backup has to be restored for `replay --from`.
    restore_to: Option<Timestamp>,
}

impl Capture {
    /// Writes the file atomically.
    ///
    /// # Errors
    /// A usage error for an unknown flow and for a file that cannot be written; unreachable when the stream cannot be
    /// read.
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let broker = Broker::connect(&selection.resolve()?, OPERATOR).await?;
        let personal =
            if self.raw { None } else { Some(personal_fields(&broker, selection.project()?.as_ref()).await?) };
        let wanted = if self.flows.is_empty() && self.dead.is_empty() {
            Wanted::Selected { selector: self.selector, sample: self.sample }
        } else {
            Wanted::Named { flows: self.flows, dead: self.dead, all: self.all }
        };
        if self.output != Path::new("-") {
            format.print(&capture(&broker, &wanted, personal, &self.output).await?)?;
            return Ok(Outcome::Yes);
        }
        // The container image has no `tar`, so `kubectl cp` does not work. The header is written first but known last, so the
        // output is buffered in a file.
        let folder = tempfile::tempdir().context("cannot make a temporary folder")?;
        let captured = capture(&broker, &wanted, personal, &folder.path().join("capture")).await?;
        let mut file = std::fs::File::open(&captured.file)?;
        protect_redirected_output();
        std::io::copy(&mut file, &mut std::io::stdout()).context("cannot write to standard output")?;
        say(Captured { file: self.output, ..captured });
        Ok(Outcome::Yes)
    }
}

/// Makes a file that the shell has opened as standard output readable only by its owner.
fn protect_redirected_output() {
    let Ok(output) = std::io::stdout().as_fd().try_clone_to_owned().map(std::fs::File::from) else { return };
    if output.metadata().is_ok_and(|it| it.is_file())
        && let Err(error) = output.set_permissions(Permissions::from_mode(0o600))
    {
        say(format_args!("others may be able to read the output, whose permissions cannot be changed: {error}"));
    }
}

/// The fields that the mesh's catalogue marks as personal.
pub(crate) async fn personal_fields(broker: &Broker, project: Option<&Project>) -> anyhow::Result<Vec<String>> {
    Ok(declarations::of_mesh(broker, project).await?.personal_fields.into_iter().collect())
}

/// Captures flows into a file. If `personal` is `None`, no field is pseudonymised. Secrets are always removed.
pub(crate) async fn capture(
    broker: &Broker,
    wanted: &Wanted,
    personal: Option<Vec<String>>,
    file: &Path,
) -> anyhow::Result<Captured> {
    if personal.as_ref().is_some_and(Vec::is_empty) {
        say("the catalogue marks no field as personal, so none gets a pseudonym; personal.json names such fields");
    }
    let mut output = Output::new(file)?;
    let (found, services) = tokio::join!(wanted.read(broker), Services::discover(broker));
    let mut spool = found?;
    let services = services?;
    let kept = match &personal {
        Some(fields) => fields.clone(),
        // Without a catalogue, every field that is named like a secret counts as one.
        None => personal_fields(broker, None).await.unwrap_or_default(),
    };
    let secrets = Secrets { personal: kept.into_iter().collect(), ..Secrets::default() };
    let fields = personal.unwrap_or_default();
    let pseudonyms = Pseudonyms::new(secret()?, fields.clone());
    let (builds, gaps) = Default::default();
    let mut header = Header { time: clock::now(), selection: wanted.to_string(), builds, pseudonyms: fields, gaps };
    header.add_writer(Header::BY_CAPTURE);
    let mut progress = Progress::new("capturing flows", spool.len() as u64);
    let mut done = 0;
    let mut restore_to = None;
    while let Some(mut batch) = spool.next_batch()? {
        services.complete(broker, &mut batch, &mut header.builds).await?;
        for mut found in batch {
            restore_to = restore_to.into_iter().chain(found.flow.restore_time()).min();
            note_incident(&mut found.flow, wanted);
            secrets.apply(&mut found.flow, &pseudonyms);
            let leaves_a_name = pseudonyms.leaves_a_name(&found.flow);
            pseudonyms.apply(&mut found.flow).map_err(|why| {
                Failure::usage(format!(
                    "flow {}: a pseudonym does not fit ({why}); --raw keeps the values",
                    found.flow.id
                ))
            })?;
            if leaves_a_name {
                let id = found.flow.id;
                say(format_args!("flow {id}: a personal value is also the name of a field, and stays there"));
            }
            for (cause, service, detail) in found.gaps {
                header.add_gap(cause, service.as_deref(), found.flow.id, detail);
            }
            output.add(&found.flow)?;
            done += 1;
            progress.at(done);
        }
    }
    let counts = output.finish(&header)?;
    Ok(Captured { file: file.to_owned(), counts, pseudonyms: header.pseudonyms, gaps: header.gaps, restore_to })
}

/// Marks a flow that has to be reproduced before a difference counts. The others are traffic, for a behaviour diff.
fn note_incident(flow: &mut Flow, wanted: &Wanted) {
    let mut notes = flow.notes();
    notes.is_incident = match wanted {
        Wanted::Named { .. } => true,
        Wanted::Selected { sample, .. } => sample.is_none() && flow.has_failed(),
    };
    flow.set_notes(&notes);
}

/// Generates the random key for one capture's pseudonyms.
pub(crate) fn secret() -> anyhow::Result<[u8; 32]> {
    let mut secret = [0; 32];
    let read = std::fs::File::open("/dev/urandom").and_then(|mut random| random.read_exact(&mut secret));
    read.map(|()| secret).context("cannot generate a key for the pseudonyms")
}

impl fmt::Display for Captured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { flows, events, .. } = self.counts;
        let plural = |count: usize| if count == 1 { "" } else { "s" };
        write!(f, "{}: {flows} flow{}, {events} event{}", self.file.display(), plural(flows), plural(events))?;
        if !self.pseudonyms.is_empty() {
            write!(f, ", pseudonyms for {}", self.pseudonyms.join(", "))?;
        }
        if let Some(time) = self.restore_to {
            let raw = if self.pseudonyms.is_empty() { "" } else { "capture with --raw, and " };
            write!(f, "\nto replay from a backup, {raw}restore it to {time}")?;
        }
        self.gaps.iter().try_for_each(|gap| write!(f, "\ngap: {gap}"))
    }
}
