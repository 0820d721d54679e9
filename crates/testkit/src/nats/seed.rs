//! Keeps key pairs in files that only their owner may read.

use std::fs;
use std::io::Write;
use std::path::Path;

use nkeys::KeyPair;

use crate::error::{Error, Result};

/// The key pair in `file`, made if need be, readable by its owner alone.
pub(super) fn seed(file: &Path, make: impl FnOnce() -> KeyPair) -> Result<KeyPair> {
    if let Ok(text) = fs::read_to_string(file) {
        return KeyPair::from_seed(text.trim()).map_err(Error::nats(format!("read the seed in {}", file.display())));
    }
    let pair = make();
    let text = pair.seed().map_err(Error::nats("make a key pair"))?;
    write_secret(file, &format!("{text}\n"))?;
    Ok(pair)
}

/// Writes the file atomically, so that a crash leaves no partial seed for the next server.
pub(super) fn write_secret(file: &Path, text: &str) -> Result<()> {
    let write = || {
        let directory = file.parent().unwrap_or(Path::new(""));
        fs::create_dir_all(directory)?;
        let mut out = tempfile::NamedTempFile::new_in(directory)?;
        out.write_all(text.as_bytes())?;
        out.persist(file)?;
        Ok(())
    };
    write().map_err(Error::io(format!("write {}", file.display())))
}
