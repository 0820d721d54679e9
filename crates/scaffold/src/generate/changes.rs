//! Collects a scaffold's file changes and writes them, or writes nothing if a new file already exists.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use anyhow::Context;
use cli_base::outcome::Failure;
use project::{FILE, Project};
use serde::Serialize;

use super::source_file::{formatted, plain, read, saved_like};
use crate::sync;

/// The one exception in an ignore file that is not the user's.
pub(super) const EXAMPLE: &str = "!**/.env.example";

/// New files, and existing ones with lines added, by absolute path.
#[derive(Debug)]
pub(super) struct Changes {
    root: PathBuf,
    created: BTreeMap<PathBuf, Vec<u8>>,
    edited: BTreeMap<PathBuf, String>,
    /// The next steps to suggest to the user.
    pub(super) next: String,
}

/// The files that were written. Paths are relative to `root`.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) root: PathBuf,
    created: Vec<PathBuf>,
    edited: Vec<PathBuf>,
    pub(super) synced: Option<sync::Report>,
    pub(super) next: String,
}

impl Changes {
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), created: BTreeMap::new(), edited: BTreeMap::new(), next: String::new() }
    }

    /// Adds a new file; a relative path is resolved against the root.
    pub(super) fn create(&mut self, path: impl AsRef<Path>, text: impl Into<String>) {
        self.create_binary(path, text.into().into_bytes());
    }

    pub(super) fn create_binary(&mut self, path: impl AsRef<Path>, bytes: Vec<u8>) {
        self.created.insert(self.root.join(path), bytes);
    }

    /// A file's text as it will be.
    pub(super) fn text(&self, path: impl AsRef<Path>) -> anyhow::Result<String> {
        let path = self.root.join(path);
        let created = self.created.get(&path).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        created.or_else(|| self.edited.get(&path).cloned()).map_or_else(|| read(&path), Ok)
    }

    pub(super) fn has(&self, path: &Path) -> bool {
        self.created.contains_key(&self.root.join(path)) || self.root.join(path).exists()
    }

    /// The contents of the new files below a folder.
    pub(super) fn created_below(&self, folder: &Path) -> impl Iterator<Item = &Vec<u8>> {
        self.created.iter().filter(move |(path, _)| path.starts_with(folder)).map(|(_, bytes)| bytes)
    }

    /// The project as it will be.
    pub(super) fn project(&self) -> anyhow::Result<Project> {
        Project::parse(self.text(FILE)?.as_bytes(), &self.root, &self.root.join(FILE))
    }

    /// Adds the lines that a file such as `.gitignore` lacks, and creates it if need be. The last matching line decides, so they
    /// go before the user's first exception.
    pub(super) fn add_lines(&mut self, path: impl AsRef<Path>, lines: &str) -> anyhow::Result<()> {
        if !self.has(path.as_ref()) {
            self.create(&path, "");
        }
        self.edit(path, |text| {
            let missing = lines.lines().filter(|line| text.lines().all(|known| known != *line));
            let is_exception = |line: &str| line.starts_with('!') && line != EXAMPLE;
            let mut all = Vec::from_iter(text.lines());
            let end = all.iter().position(|line| is_exception(line)).unwrap_or(all.len());
            all.splice(end..end, missing);
            Ok(all.into_iter().flat_map(|line| [line, "\n"]).collect())
        })
    }

    /// Edits a file, preserving its byte order mark and line endings. Rust code is reformatted if it was formatted before.
    pub(super) fn edit(
        &mut self,
        path: impl AsRef<Path>,
        add: impl FnOnce(&str) -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        let path = self.root.join(path);
        let saved = self.text(&path)?;
        let before = plain(&saved);
        let mut after = add(&before).with_context(|| path.display().to_string())?;
        if is_rust(&path) && formatted(&self.root, &before).as_ref() == Some(&before) {
            after = formatted(&self.root, &after).unwrap_or(after);
        }
        let after = saved_like(&saved, &after);
        if self.created.contains_key(&path) {
            self.create(path, after);
        } else {
            self.edited.insert(path, after);
        }
        Ok(())
    }

    /// The new and the edited files, for a caller that writes them itself.
    pub(super) fn into_files(self) -> impl Iterator<Item = (PathBuf, Vec<u8>)> {
        self.created.into_iter().chain(self.edited.into_iter().map(|(path, text)| (path, text.into_bytes())))
    }

    pub(super) fn write(self) -> anyhow::Result<Report> {
        let relative = |path: &PathBuf| path.strip_prefix(&self.root).unwrap_or(path).to_owned();
        refuse_existing(self.created.keys().cloned())?;
        // Write Rust files last, because formatting them needs the new project's rustfmt settings.
        let (rust, others): (Vec<_>, Vec<_>) = self.created.iter().partition(|(path, _)| is_rust(path));
        for (path, bytes) in others.into_iter().chain(rust) {
            let tidy = if is_rust(path) { formatted(&self.root, &String::from_utf8_lossy(bytes)) } else { None };
            create(path, tidy.as_ref().map_or(bytes, String::as_bytes))
                .with_context(|| format!("cannot create {}", path.display()))?;
        }
        for (path, text) in &self.edited {
            fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
        }
        let created = self.created.keys().map(relative).collect();
        let edited = self.edited.keys().map(relative).collect();
        Ok(Report { root: self.root, created, edited, synced: None, next: self.next })
    }
}

/// Fails with a usage error that lists the paths which exist, including dangling symlinks.
pub(super) fn refuse_existing(paths: impl IntoIterator<Item = PathBuf>) -> anyhow::Result<()> {
    let taken = paths.into_iter().filter(|path| path.symlink_metadata().is_ok());
    let taken: String = taken.map(|path| format!("\n  {}", path.display())).collect();
    if taken.is_empty() {
        return Ok(());
    }
    Err(Failure::usage(format!("nothing was written: choose another name, or move away what exists already:{taken}")))
}

fn is_rust(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "rs")
}

fn create(path: &Path, bytes: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create_new(path)?.write_all(bytes)
}

impl Report {
    pub(super) fn into_paths(self) -> Vec<PathBuf> {
        [self.created, self.edited].concat()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.created.iter().try_for_each(|path| writeln!(f, "created {}", path.display()))?;
        self.edited.iter().try_for_each(|path| writeln!(f, "updated {}", path.display()))?;
        match self.synced.as_ref().map(sync::Report::changed) {
            None | Some(0) => {}
            Some(files) => writeln!(f, "synced  {files} generated file(s)")?,
        }
        self.synced.iter().filter_map(sync::Report::leftovers).try_for_each(|line| writeln!(f, "{line}"))?;
        write!(f, "\n{}", self.next)
    }
}
