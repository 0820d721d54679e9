//! A folder with the seeds of NATS users: `<user>.nk`, and during a rotation `<user>.next.nk` or `<user>.old.nk`.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cli_base::json;
use nkeys::KeyPair;

use crate::broker::credentials;

/// One of a user's keys. The server admits all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key {
    /// The key in use.
    Current,
    /// Not in use yet.
    Next,
    /// Replaced, but pods may still be connected with it.
    Old,
}

impl Key {
    /// The longer suffixes come first, since they end with the shortest.
    const ALL: [Self; 3] = [Self::Next, Self::Old, Self::Current];

    fn suffix(self) -> &'static str {
        match self {
            Self::Current => ".nk",
            Self::Next => ".next.nk",
            Self::Old => ".old.nk",
        }
    }
}

/// The folder.
#[derive(Debug, Clone, Copy)]
pub struct Seeds<'a>(pub &'a Path);

impl Seeds<'_> {
    /// The path of one of a user's seeds, whether or not the file exists.
    pub fn file(self, user: &str, key: Key) -> PathBuf {
        self.0.join(format!("{user}{}", key.suffix()))
    }

    /// A user's existing seed files, the current one first.
    pub fn files(self, user: &str) -> Vec<PathBuf> {
        Key::ALL.into_iter().rev().map(|key| self.file(user, key)).filter(|file| file.exists()).collect()
    }

    /// Generates the seed, unless it exists.
    pub fn create(self, user: &str, key: Key) -> anyhow::Result<()> {
        let file = self.file(user, key);
        if file.exists() {
            return Ok(());
        }
        write_private(&file, format!("{}\n", KeyPair::new_user().seed().context("cannot make a key")?).as_bytes())
    }

    /// The users that have a seed in this folder.
    pub fn users(self) -> anyhow::Result<BTreeSet<String>> {
        let user = |file: &PathBuf| {
            let name = file.file_name()?.to_str()?;
            Key::ALL.into_iter().find_map(|key| name.strip_suffix(key.suffix())).map(str::to_owned)
        };
        Ok(json::entries(self.0)?.iter().filter_map(user).collect())
    }

    /// The public keys of a user's existing seeds, the current one first.
    pub fn public_keys(self, user: &str) -> anyhow::Result<Vec<String>> {
        let public_key = |file: &PathBuf| {
            credentials(file)?.public_key().with_context(|| format!("{} holds no nkey seed", file.display()))
        };
        self.files(user).iter().map(public_key).collect()
    }
}

/// Writes a file atomically. The file and any new parent folders are accessible only to their owner.
pub fn write_private(file: &Path, content: &[u8]) -> anyhow::Result<()> {
    let write = || -> std::io::Result<()> {
        let folder = file.parent().unwrap_or(Path::new(""));
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let mut out = tempfile::NamedTempFile::new_in(folder)?;
        out.write_all(content)?;
        out.as_file().sync_all()?;
        out.persist(file)?;
        Ok(())
    };
    write().with_context(|| format!("cannot write {}", file.display()))
}
