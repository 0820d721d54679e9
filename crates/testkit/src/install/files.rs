//! Writes files that are embedded in a program to a folder in the cache.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use super::cache;
use crate::error::{Error, Result};

/// Writes these files into the cache, once for each content, and returns their folder. The paths are relative.
///
/// # Errors
/// [`Error::Io`] or [`Error::Unusable`] when the cache cannot be written.
pub fn files(name: &str, files: &BTreeMap<PathBuf, Vec<u8>>) -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    files.hash(&mut hasher);
    cache::once(&format!("{name}-{:016x}", hasher.finish()), |partial| {
        files.iter().try_for_each(|(path, content)| {
            let file = partial.join(path);
            fs::create_dir_all(file.parent().unwrap_or(partial))
                .and_then(|()| fs::write(&file, content))
                .map_err(Error::io(format!("write {}", file.display())))
        })
    })
}
