//! Encrypts a reply so that only a repeat of its request can read it.
//!
//! The encryption key derives from the `Idempotency-Key`, the query and the request's secrets, none of which is stored. So a repeat
//! that differs in one of them fails to decrypt the reply, and no digest of a secret has to be kept.
//!
//! Both libraries do the same. `libraries/secret-cases.json` tests all three.

use std::num::NonZeroU32;
use std::sync::OnceLock;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use ring::rand::{self, SystemRandom};

/// A secret whose JSON is shorter may have been chosen by a person.
const GUESSABLE_BYTES: usize = 26;

/// Slows down the guessing of such a secret by someone who has the database and the `Idempotency-Key`. It takes a few milliseconds.
const SLOW_ROUNDS: NonZeroU32 = NonZeroU32::new(20_000).unwrap();

/// The encryption key for the reply to one request. It is derived at its first use, so that refusing a request stays cheap.
pub(super) struct ReplyKey {
    operation: String,
    password: String,
    rounds: NonZeroU32,
    derived: OnceLock<[u8; 32]>,
}

impl ReplyKey {
    /// `secrets` are those of the path and the body, each as its name and its JSON.
    pub(super) fn new(operation: &str, key: &str, query: &str, secrets: &[(String, String)]) -> Self {
        let mut lines: Vec<_> = secrets.iter().map(|(name, json)| format!("{name}={json}")).collect();
        lines.sort();
        let password = format!("{key}\n{query}\n{}", lines.join("\n"));
        let is_guessable = secrets.iter().any(|(_, json)| json.len() < GUESSABLE_BYTES);
        let rounds = if is_guessable { SLOW_ROUNDS } else { NonZeroU32::MIN };
        Self { operation: operation.to_owned(), password, rounds, derived: OnceLock::new() }
    }

    /// Returns the nonce, the ciphertext and the tag.
    pub(super) fn encrypt(&self, mut reply: Vec<u8>) -> Result<Vec<u8>, Unspecified> {
        let nonce: [u8; NONCE_LEN] = rand::generate(&SystemRandom::new())?.expose();
        self.cipher()?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut reply)?;
        Ok([&nonce[..], &reply].concat())
    }

    /// Returns `None` for the reply to another request.
    pub(super) fn decrypt<'a>(&self, encrypted: &'a mut [u8]) -> Option<&'a [u8]> {
        let (nonce, sealed) = encrypted.split_first_chunk_mut()?;
        let reply = self.cipher().ok()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed);
        Some(reply.ok()?)
    }

    fn cipher(&self) -> Result<LessSafeKey, Unspecified> {
        let Self { operation, password, rounds, derived } = self;
        let key = derived.get_or_init(|| {
            let mut key = [0; 32];
            pbkdf2::derive(PBKDF2_HMAC_SHA256, *rounds, operation.as_bytes(), password.as_bytes(), &mut key);
            key
        });
        UnboundKey::new(&AES_256_GCM, key).map(LessSafeKey::new)
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use serde::Deserialize;

    use super::*;
    use crate::base::shared_cases;

    #[derive(Deserialize)]
    struct Case {
        name: String,
        key: String,
        query: String,
        secrets: Vec<(String, String)>,
        encrypted: String,
        /// None if the reply is that of another request.
        reply: Option<serde_json::Value>,
    }

    #[test]
    fn only_the_same_request_decrypts_a_reply() {
        for case in shared_cases::read::<Case>("secret-cases.json", "encrypted") {
            let key = ReplyKey::new("pay", &case.key, &case.query, &case.secrets);
            let mut encrypted = BASE64_STANDARD.decode(&case.encrypted).unwrap();
            let reply = key.decrypt(&mut encrypted).map(|json| serde_json::from_slice(json).unwrap());
            assert_eq!(reply, case.reply, "{}", case.name);
        }
    }
}
