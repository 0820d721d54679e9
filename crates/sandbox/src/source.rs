//! A file to replay. A large one is read in parts, so that memory does not grow with it.

use std::fs::File;
use std::path::{Path, PathBuf};

use capture::file::{FileError, Parts};
use capture::{Capture, Header};
use cli_base::outcome::Failure;

/// The size up to which a file is kept in memory. A pipe, which cannot be read twice, has the size 0.
const WHOLE_BYTES_MAX: u64 = 256 << 10;
/// The flows of one part.
const FLOWS_MAX: usize = 20;

/// A capture file or a plain event log that has been checked, and can be read several times.
pub struct Source {
    /// The path that the user named.
    pub path: PathBuf,
    /// None for a plain event log.
    pub header: Option<Header>,
    whole: Option<Capture>,
}

impl Source {
    /// Checks the whole file. One that cannot be read in parts may only have been edited, so it is then read at once.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let source = Self { path: path.to_owned(), header: None, whole: None };
        if path.metadata().is_ok_and(|file| file.len() > WHOLE_BYTES_MAX)
            && let Ok(header) = source.parts().and_then(|mut parts| parts.try_fold(None, |_, part| Ok(part?.header)))
        {
            return Ok(Self { header, ..source });
        }
        let whole = read_whole(path)?;
        Ok(Self { header: whole.header.clone(), whole: Some(whole), ..source })
    }

    /// Reads the file from its start, a few flows at a time. A small file is a single part.
    pub fn parts(&self) -> anyhow::Result<Box<dyn Iterator<Item = anyhow::Result<Capture>> + '_>> {
        if let Some(whole) = &self.whole {
            return Ok(Box::new(std::iter::once(Ok(whole.clone()))));
        }
        let named = |error| unusable(&self.path, &error);
        let file = File::open(&self.path).map_err(FileError::Io).map_err(named)?;
        Ok(Box::new(
            Parts::new(envelope::text::reader(file), FLOWS_MAX).map_err(named)?.map(move |part| part.map_err(named)),
        ))
    }
}

/// Reads a whole file into memory. A failure is a usage error that names the path.
pub fn read_whole(path: &Path) -> anyhow::Result<Capture> {
    let file = File::open(path).map_err(|error| unusable(path, &FileError::Io(error)))?;
    capture::file::read_from(envelope::text::reader(file)).map_err(|error| unusable(path, &error))
}

fn unusable(path: &Path, error: &FileError) -> anyhow::Error {
    Failure::usage(format!("{}: {error}", path.display()))
}
