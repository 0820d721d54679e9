//! `contracts schemas`: lists, prints and locks schemas.

use std::fmt;

use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say, table};
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use serde::Serialize;
use serde_json::Value;

use super::{Schemas, obstacles};

/// A JSON document that is printed verbatim.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct Document(pub(super) Value);

/// One major version of an event.
#[derive(Debug, Serialize)]
struct Row {
    #[serde(rename = "type")]
    event_type: String,
    revision: u16,
    samples: usize,
    members: Vec<String>,
    path: String,
}

/// The output of `contracts schemas`.
#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Rows(Vec<Row>);

/// The files that `--lock` added.
#[derive(Debug, Serialize)]
struct Locked {
    entered: Vec<String>,
}

/// Adds new files to each folder's lock file, unless one of them fails the check.
pub(super) fn lock(files: &[ContractFiles], folders: &[ContractFolder], format: Format) -> anyhow::Result<Outcome> {
    let mut entered = Vec::new();
    for (files, folder) in files.iter().zip(folders) {
        if !folder.path.join("schemas").is_dir() {
            let place = folder.path.display();
            return Err(Failure::usage(format!("{place} has no folder schemas/: name one with --project or --dir")));
        }
        let errors = Vec::from_iter(obstacles::of(files, folder)?.iter().map(ToString::to_string));
        anyhow::ensure!(
            errors.is_empty(),
            "correct or waive these before their files are locked:\n{}",
            errors.join("\n")
        );
        entered.extend(folder.enter_new_files()?);
    }
    format.print(&Locked { entered })?;
    Ok(Outcome::Yes)
}

pub(super) fn run(schemas: &Schemas, folders: &[ContractFolder], format: Format) -> anyhow::Result<Outcome> {
    let Some(event) = &schemas.event else {
        format.print(&Rows(folders.iter().flat_map(rows).collect()))?;
        return Ok(Outcome::Yes);
    };
    match find(folders, event) {
        Some(schema) => {
            Format::Json.print(&Document(schema.clone()))?;
            Ok(Outcome::Yes)
        }
        None => {
            say(format_args!("there is no event {event}"));
            Ok(Outcome::No)
        }
    }
}

/// The newest schema of an event, in the given major version or else the latest.
fn find<'a>(folders: &'a [ContractFolder], name: &str) -> Option<&'a Value> {
    let named = name.rsplit_once(".v").and_then(|(event, major)| Some((event, Some(major.parse::<u16>().ok()?))));
    let (event, major) = named.unwrap_or((name, None));
    let fits = |(name, known): &&(&str, u16)| *name == event && major.is_none_or(|major| major == *known);
    folders.iter().find_map(|folder| {
        let events = folder.events();
        let (event, major) = events.iter().rev().find(fits)?;
        folder.newest(event, *major).map(|file| &file.schema)
    })
}

fn rows(folder: &ContractFolder) -> Vec<Row> {
    let row = |(event, major): (&str, u16)| {
        let newest = folder.newest(event, major)?;
        let members = newest.schema["properties"].as_object().into_iter().flatten().map(|(name, _)| name.clone());
        Some(Row {
            event_type: format!("{event}.v{major}"),
            revision: newest.revision,
            samples: folder.samples.iter().filter(|sample| sample.event == event && sample.major == major).count(),
            members: members.collect(),
            path: newest.name.clone(),
        })
    };
    folder.events().into_iter().filter_map(row).collect()
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#}", self.0)
    }
}

impl fmt::Display for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = |row: &Row| [row.event_type.clone(), format!("revision {}", row.revision), row.members.join(", ")];
        f.write_str(&table("", self.0.iter().map(cells)))
    }
}

impl fmt::Display for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.entered.as_slice() {
            [] => f.write_str("nothing new"),
            names => names.iter().try_for_each(|name| writeln!(f, "{name}")),
        }
    }
}
