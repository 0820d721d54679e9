//! NATS credentials: a `.creds` file or a bare nkey seed, and the TLS files.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use nkeys::KeyPair;
use tempfile::NamedTempFile;

use crate::base::outcome::Failure;

/// The contents of a credentials file.
pub(crate) struct Credentials {
    /// The user JWT for decentralized authentication; `None` for a bare seed.
    pub(crate) jwt: Option<String>,
    /// Signs the server's challenge.
    pub(crate) key: KeyPair,
}

impl Credentials {
    /// Reads a file of either form.
    ///
    /// # Errors
    /// A usage error when it is missing or of neither form. The text never holds a part of the file.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string(path)
            .map_err(|error| Failure::usage(format!("cannot read NATS credentials {}: {error}", path.display())))?;
        Self::parse(&text).ok_or_else(|| {
            Failure::usage(format!("{} holds neither an nkey seed nor a .creds document", path.display()))
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.trim_start_matches('\u{feff}');
        let jwt = section(text, "NATS USER JWT").map(str::to_owned);
        let seed = match jwt {
            Some(_) => section(text, "USER NKEY SEED")?,
            None => text.lines().map(str::trim).find(|line| line.starts_with("SU"))?,
        };
        Some(Self { jwt, key: KeyPair::from_seed(seed).ok()? })
    }
}

/// Temporary copies of PEM files without their byte order mark. The NATS client takes only paths, and misses a block that
/// follows such a mark. The copies are private to their owner, and deleted on drop.
#[derive(Debug, Default)]
pub(crate) struct PemFiles(Vec<NamedTempFile>);

impl PemFiles {
    /// The path to give the client.
    ///
    /// # Errors
    /// A usage error that names the file.
    pub(crate) fn readable(&mut self, path: &Path) -> anyhow::Result<PathBuf> {
        let pem = fs::read(path).map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
        let Some(unmarked) = pem.strip_prefix("\u{feff}".as_bytes()) else { return Ok(path.to_owned()) };
        let copy =
            NamedTempFile::new().and_then(|mut copy| copy.write_all(unmarked).map(|()| copy)).map_err(|error| {
                Failure::usage(format!(
                    "save {} without its byte order mark: no copy can be made ({error})",
                    path.display()
                ))
            })?;
        let path = copy.path().to_owned();
        self.0.push(copy);
        Ok(path)
    }
}

/// The line between `-----BEGIN name-----` and its end.
fn section<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let begin = format!("BEGIN {name}");
    let mut lines = text.lines().map(str::trim).skip_while(|line| !line.contains(&begin)).skip(1);
    lines.find(|line| !line.is_empty()).filter(|line| !line.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_alone_and_a_creds_document_are_both_read() {
        let pair = KeyPair::new_user();
        let (seed, public_key) = (pair.seed().unwrap(), pair.public_key());
        let bare = Credentials::parse(&format!("{seed}\n")).unwrap();
        assert_eq!((bare.jwt, bare.key.public_key()), (None, public_key.clone()));
        let document = format!(
            "-----BEGIN NATS USER JWT-----\naa.bb.cc\n------END NATS USER JWT------\n\nkeep it secret\n\n\
             -----BEGIN USER NKEY SEED-----\n{seed}\n------END USER NKEY SEED------\n"
        );
        let creds = Credentials::parse(&document).unwrap();
        assert_eq!((creds.jwt.as_deref(), creds.key.public_key()), (Some("aa.bb.cc"), public_key));
    }

    #[test]
    fn a_seed_that_was_saved_on_windows_is_read() {
        let pair = KeyPair::new_user();
        let saved = Credentials::parse(&format!("\u{feff}{}\r\n", pair.seed().unwrap())).unwrap();
        assert_eq!(saved.key.public_key(), pair.public_key());
    }

    #[test]
    fn text_that_is_neither_a_seed_nor_creds_is_refused() {
        for text in ["", "password", "SUNOTASEED", "-----BEGIN NATS USER JWT-----\naa.bb.cc\n"] {
            assert!(Credentials::parse(text).is_none(), "{text:?}");
        }
    }
}
