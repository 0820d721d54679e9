//! Updates the types of other teams' events after a pull.
//!
//! A team deletes the fields that it does not read. So a type gets only the fields that its publisher has added since the *base*:
//! the schema from which the team has chosen.

use std::path::{Path, PathBuf};

use cli_base::json;
use cli_base::output::say;
use envelope::EventType;
use project::contracts::files::ContractFiles;
use project::{Project, Service};
use serde_json::Value;

use super::changes::Changes;
use super::event::EVENTS;
use super::source_file::read;
use super::subscriber::foreign_type;
use super::{copy, foreign};
use crate::sync::plan::Plan;
use crate::versions::{self, Versions};

struct Refresh<'a> {
    project: &'a Project,
    before: Versions,
    after: Versions,
    changes: Changes,
}

/// Returns the files that it has written.
pub(crate) fn types(
    project: &Project,
    before: &[ContractFiles],
    after: &[ContractFiles],
) -> anyhow::Result<Vec<PathBuf>> {
    let before = versions::of(before)?;
    let after = versions::consumable(after)?;
    let mut refresh = Refresh { project, before, after, changes: Changes::new(&project.root) };
    for service in project.library_services() {
        for path in Plan::new(&project.root).files_below(&project.contracts.join("needs").join(&service.name))? {
            refresh.copy(service, &path)?;
        }
    }
    let events = project.root.join(EVENTS);
    if let Some(folder) = events.parent().filter(|_| events.is_file()) {
        for path in json::entries(folder)?.iter().filter(|path| path.extension().is_some_and(|it| it == "rs")) {
            refresh.module(path)?;
        }
    }
    Ok(refresh.changes.write()?.into_paths())
}

impl Refresh<'_> {
    /// Updates the copy of a schema from which a type in Python or TypeScript is generated.
    fn copy(&mut self, service: &Service, path: &Path) -> anyhow::Result<()> {
        let ours: Value = json::read_json(path)?;
        let Some(event_type) = copy::event_type(&ours) else { return Ok(()) };
        for (newer, schema) in self.new_majors(&event_type) {
            copy::add(&mut self.changes, self.project, service, &newer, &schema)?;
        }
        let Some(theirs) = self.after.get(&event_type) else { return Ok(()) };
        let pulled = self.before.get(&event_type).map(|version| &version.schema);
        let named = pulled.into_iter().chain(&theirs.history).find(|schema| schema["$id"] == ours["$id"]);
        let mut merged = ours.clone();
        copy::merge(&mut merged, named.or(pulled).unwrap_or(&theirs.schema), &theirs.schema);
        if merged != ours {
            self.changes.edit(path, |_| Ok(format!("{merged:#}\n")))?;
        }
        Ok(())
    }

    /// Updates a Rust type.
    fn module(&mut self, path: &Path) -> anyhow::Result<()> {
        let text = read(path)?;
        let Some(event_type) = foreign::event_type(&text) else { return Ok(()) };
        for (newer, schema) in self.new_majors(&event_type) {
            foreign_type(&mut self.changes, self.project, &newer, &schema)?;
        }
        let Some(theirs) = self.after.get(&event_type) else { return Ok(()) };
        let lacks_fields_since = |base: &Value| foreign::extended(&text, base, &theirs.schema) != text;
        match self.before.get(&event_type) {
            Some(base) if lacks_fields_since(&base.schema) => {
                self.changes.edit(path, |text| Ok(foreign::extended(text, &base.schema, &theirs.schema)))?;
            }
            None if theirs.history.first().is_some_and(lacks_fields_since) => say(format_args!(
                "{} lacks fields of revision {} of {event_type}. It is older than the first pull, so they may have been \
                 deleted on purpose: add those that you need",
                path.display(),
                theirs.revision
            )),
            _ => {}
        }
        Ok(())
    }

    /// The later major versions of an event that this pull has brought.
    fn new_majors(&self, of: &EventType) -> Vec<(EventType, Value)> {
        let is_new = |it: &EventType| it.same_event(of) && it.major > of.major && !self.before.contains_key(it);
        self.after
            .iter()
            .filter(|(it, _)| is_new(it))
            .map(|(it, version)| (it.clone(), version.schema.clone()))
            .collect()
    }
}
