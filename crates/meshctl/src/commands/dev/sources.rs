//! Notices changes to the source files in a service's directory, by polling.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Only code is watched, because a program may write data into its directory.
const EXTENSIONS: [&str; 10] = ["cjs", "cts", "js", "mjs", "mts", "prisma", "py", "sql", "ts", "tsx"];
const MANIFESTS: [&str; 4] = ["package.json", "pyproject.toml", "requirements.txt", "tsconfig.json"];
/// Folders of installed packages and of build output.
const SKIPPED: [&str; 6] = ["__pycache__", "build", "dist", "node_modules", "target", "vendor"];

/// Remembers each file's hash, so that only a file with a new time or size is read.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// Files and folders that are not sources.
    pub(super) excluded: Vec<PathBuf>,
    known: BTreeMap<PathBuf, ((SystemTime, u64), u64)>,
}

impl Sources {
    /// A hash of the names and contents of the source files. A file that is saved, or generated, unchanged does not alter it.
    pub(super) fn hash(&mut self, folder: &Path) -> u64 {
        let mut hash = 0_u64;
        // A file may vanish while an editor saves it; the next poll sees the result.
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            hash = hash.wrapping_add(self.of_entry(&entry).unwrap_or_default());
        }
        hash
    }

    fn of_entry(&mut self, entry: &DirEntry) -> Option<u64> {
        let (path, name) = (entry.path(), entry.file_name().into_string().ok()?);
        if name.starts_with('.') || self.excluded.contains(&path) {
            return None;
        }
        if entry.file_type().ok()?.is_dir() {
            let is_skipped = SKIPPED.contains(&name.as_str()) || path.join("pyvenv.cfg").exists();
            return (!is_skipped).then(|| self.hash(&path));
        }
        let is_code = path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known));
        if !is_code && !MANIFESTS.contains(&name.as_str()) {
            return None;
        }
        let metadata = fs::metadata(&path).ok()?;
        let stamp = (metadata.modified().ok()?, metadata.len());
        if let Some((_, hash)) = self.known.get(&path).filter(|(known, _)| *known == stamp) {
            return Some(*hash);
        }
        let hash = hash_of_file(&path);
        self.known.insert(path, (stamp, hash));
        Some(hash)
    }
}

/// A hash of a file's path and contents, which a missing file has too.
pub(super) fn hash_of_file(path: &Path) -> u64 {
    let mut hasher = DefaultHasher::new();
    (path, fs::read(path).ok()).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_code_changes_the_hash() {
        let folder = tempfile::tempdir().unwrap();
        let mut sources = Sources { excluded: vec![folder.path().join("types.ts")], ..Sources::default() };
        for (file, text, is_change) in [
            ("src/a.ts", "1", true),
            ("src/a.ts", "1", false),
            ("src/a.ts", "22", true),
            ("src/b.ts", "22", true),
            ("a.sql", "", true),
            ("requirements.txt", "a", true),
            ("data.json", "1", false),
            ("types.ts", "1", false),
            ("src/.a.ts", "1", false),
            ("node_modules/a/a.js", "1", false),
            ("env/pyvenv.cfg", "", false),
            ("env/a.py", "1", false),
        ] {
            let (before, path) = (sources.hash(folder.path()), folder.path().join(file));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(sources.hash(folder.path()) != before, is_change, "{file}");
        }
    }
}
