//! Writes a capture file atomically.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Seek};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use capture::file::{Counts, write_end, write_flow, write_header};
use capture::{Flow, Header};
use cli_base::outcome::Failure;

/// A capture file in progress. Flows go to an anonymous temporary file first, because the header lists gaps that are known only
/// at the end.
#[derive(Debug)]
pub struct Output {
    path: PathBuf,
    flows: BufWriter<File>,
    counts: Counts,
}

impl Output {
    /// Creates the file's folder, and fails early if the path is not writable. The file will be readable only by its owner.
    pub fn new(path: &Path) -> anyhow::Result<Self> {
        if path.exists() && !path.is_file() {
            return Err(Failure::usage(format!("cannot write {}: it is not a regular file", path.display())));
        }
        // Write to a symlink's target instead of replacing the link.
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        std::fs::create_dir_all(folder_of(&path)).map_err(|error| unwritable(&path, &error))?;
        let flows = tempfile::tempfile_in(folder_of(&path)).map_err(|error| unwritable(&path, &error))?;
        Ok(Self { path, flows: BufWriter::new(flows), counts: Counts::default() })
    }

    /// Appends a flow. Nothing appears at the path before [`Self::finish`].
    pub fn add(&mut self, flow: &Flow) -> anyhow::Result<()> {
        write_flow(&mut self.flows, flow, &mut self.counts).map_err(|error| unwritable(&self.path, &error))
    }

    /// Puts the whole file in place, with this header, and returns the counts of what it holds.
    pub fn finish(self, header: &Header) -> anyhow::Result<Counts> {
        let Self { path, flows, counts } = self;
        let write = || -> io::Result<()> {
            let mut flows = flows.into_inner()?;
            let mode = Permissions::from_mode(0o600);
            let mut whole = tempfile::Builder::new().permissions(mode).tempfile_in(folder_of(&path))?;
            write_header(&mut whole, header)?;
            flows.rewind()?;
            io::copy(&mut flows, &mut whole)?;
            write_end(&mut whole, counts)?;
            whole.as_file().sync_all()?;
            whole.persist(&path)?;
            Ok(())
        };
        write().map(|()| counts).map_err(|error| unwritable(&path, &error))
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn unwritable(path: &Path, error: &io::Error) -> anyhow::Error {
    Failure::usage(format!("cannot write {}: {error}", path.display()))
}
