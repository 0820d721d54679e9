//! Collects what one step would change, and what it leaves to the user.

use std::fmt;
use std::path::{Path, PathBuf};

use project::Project;
use serde::Serialize;

use crate::generate::source_file::{decoded, plain, saved_like};
use crate::sync::plan::Plan;

pub(super) struct Draft<'a> {
    pub(super) project: &'a Project,
    /// The files as they will be after this step.
    pub(super) plan: Plan,
    /// Empty if the step changes nothing.
    pub(super) diff: String,
    pub(super) by_hand: Vec<Task>,
}

/// Something that the user has to do.
#[derive(Serialize)]
pub(super) struct Task {
    path: PathBuf,
    task: String,
    #[serde(skip)]
    precedes_sync: bool,
}

impl Task {
    /// Whether the services cannot describe themselves until it is done.
    pub(super) fn precedes_sync(&self) -> bool {
        self.precedes_sync
    }
}

impl<'a> Draft<'a> {
    pub(super) fn new(project: &'a Project, plan: Plan) -> Self {
        Self { project, plan, diff: String::new(), by_hand: Vec::new() }
    }

    /// The project as it is before any step.
    pub(super) fn original(&self) -> Self {
        Self::new(self.project, Plan::new(&self.project.root))
    }

    /// A file's text with plain line endings; `None` if it does not exist.
    pub(super) fn text(&self, path: &Path) -> anyhow::Result<Option<String>> {
        Ok(self.saved(path)?.as_deref().map(plain))
    }

    fn saved(&self, path: &Path) -> anyhow::Result<Option<String>> {
        self.plan.bytes(path)?.map(|bytes| decoded(&bytes, path)).transpose()
    }

    /// Sets a file's text, and keeps its byte order mark and line endings.
    pub(super) fn set_text(&mut self, path: &Path, text: &str) -> anyhow::Result<()> {
        let saved = self.saved(path)?.unwrap_or_default();
        let before = plain(&saved);
        if before.lines().ne(text.lines()) {
            let name = self.relative(path).display();
            self.diff += &format!("--- a/{name}\n+++ b/{name}\n{}", hunks(&before, text));
            self.plan.set(path.to_owned(), saved_like(&saved, text).into_bytes());
        }
        Ok(())
    }

    pub(super) fn leave(&mut self, path: &Path, task: impl Into<String>) {
        self.by_hand.push(Task { path: self.relative(path).to_owned(), task: task.into(), precedes_sync: false });
    }

    /// Leaves a task that `sync` has to wait for.
    pub(super) fn leave_before_sync(&mut self, path: &Path, task: &str) {
        self.by_hand.push(Task { path: self.relative(path).to_owned(), task: task.to_owned(), precedes_sync: true });
    }

    pub(super) fn relative<'p>(&self, path: &'p Path) -> &'p Path {
        let relative = path.strip_prefix(&self.project.root).unwrap_or(path);
        if relative.as_os_str().is_empty() { Path::new(".") } else { relative }
    }
}

/// A unified diff without the two lines that name the files.
pub(super) fn hunks(before: &str, after: &str) -> String {
    diffy::create_patch(before, after).to_string().split_inclusive('\n').skip(2).collect()
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {}: {}", self.path.display(), self.task.trim_end().replace('\n', "\n    "))
    }
}
