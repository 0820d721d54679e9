//! Notices changes to the source files in a service's directory, by polling.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use project::digest::{files_in, is_script};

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
        let sources = files_in(folder, &self.excluded).into_iter().filter(|file| is_script(file));
        // A file may vanish while an editor saves it; the next poll sees the result.
        sources.filter_map(|file| self.of_file(file)).fold(0, u64::wrapping_add)
    }

    fn of_file(&mut self, path: PathBuf) -> Option<u64> {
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
            let before = sources.hash(folder.path());
            let path = folder.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(sources.hash(folder.path()) != before, is_change, "{file}");
        }
    }
}
