//! NATS credentials: a `.creds` file or a bare nkey seed.

use std::fs;
use std::path::Path;

use cli_base::outcome::Failure;
use nkeys::KeyPair;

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
        let (jwt, seed) = nats_rules::jwt_and_seed(text)?;
        Some(Self { jwt: jwt.map(str::to_owned), key: KeyPair::from_seed(seed).ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
