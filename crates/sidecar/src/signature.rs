//! Signs requests as Standard Webhooks specifies.

use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

/// One key, or several while one replaces another.
#[derive(Clone)]
pub(crate) struct Signer(Vec<Hmac<Sha256>>);

impl FromStr for Signer {
    type Err = String;

    fn from_str(secrets: &str) -> Result<Self, String> {
        let key = |secret: &str| {
            let bytes = BASE64_STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).ok();
            Hmac::new_from_slice(&bytes.filter(|bytes| (24..=64).contains(&bytes.len()))?).ok()
        };
        let keys: Option<Vec<_>> = secrets.split_whitespace().map(key).collect();
        let rule = "a secret is whsec_ and 24 to 64 bytes in base64, as from `openssl rand -base64 32`";
        keys.filter(|keys| !keys.is_empty()).map(Self).ok_or_else(|| rule.to_owned())
    }
}

impl Signer {
    /// The value of `webhook-signature`.
    pub(crate) fn sign(&self, id: &str, timestamp: i64, body: &str) -> String {
        let signature = |key: &Hmac<Sha256>| {
            let signed = key.clone().chain_update(format!("{id}.{timestamp}.")).chain_update(body);
            format!("v1,{}", BASE64_STANDARD.encode(signed.finalize().into_bytes()))
        };
        self.0.iter().map(signature).collect::<Vec<_>>().join(" ")
    }
}
