//! Makes the digest by which a repeated request shows that it has the credentials and the secrets of the first.
//!
//! Each library does the same. `libraries/secret-cases.json` tests all three.

use std::num::NonZeroU32;

use axum::http::HeaderMap;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};

/// A header with one of these in its name says who is calling. Gateways have many names for that.
const IDENTIFYING: [&str; 19] = [
    "account",
    "api-key",
    "apikey",
    "auth",
    "client-cert",
    "client-id",
    "consumer",
    "cookie",
    "customer",
    "email",
    "jwt",
    "oidc",
    "passw",
    "principal",
    "secret",
    "session",
    "tenant",
    "token",
    "user",
];
const NOT_IDENTIFYING: [&str; 4] = ["csrf", "sec-fetch", "user-agent", "xsrf"];

/// The beginnings of the cookies of analytics and load balancers, which change between two tries of one caller.
const PASSING_COOKIES: [&str; 6] = ["AWSALB", "__cf", "_fbp", "_ga", "_gcl", "_gid"];

/// A secret whose JSON is shorter may have been chosen by a person.
const GUESSABLE_BYTES: usize = 26;

/// The rounds for a secret that could be guessed. They take a few milliseconds.
const SLOW_ROUNDS: NonZeroU32 = NonZeroU32::new(20_000).unwrap();

/// `headers` is None if the application has named the user, whose credentials may then change. `secrets` are those of the path and
/// the body, each with its name.
pub(super) fn digest(salt: &str, headers: Option<&HeaderMap>, secrets: &[(String, String)]) -> String {
    let mut lines = headers.map(identifying_lines).unwrap_or_default();
    let is_basic = |line: &String| line.to_ascii_lowercase().contains("authorization:basic ");
    let is_guessable = lines.iter().any(is_basic) || secrets.iter().any(|(_, json)| json.len() < GUESSABLE_BYTES);
    lines.extend(secrets.iter().map(|(name, json)| format!("{name}={json}")));
    if lines.is_empty() {
        return String::new();
    }
    lines.sort();
    let rounds = if is_guessable { SLOW_ROUNDS } else { NonZeroU32::MIN };
    let mut digest = [0; 16];
    pbkdf2::derive(PBKDF2_HMAC_SHA256, rounds, salt.as_bytes(), lines.join("\n").as_bytes(), &mut digest);
    BASE64_URL_SAFE_NO_PAD.encode(digest)
}

fn identifying_lines(headers: &HeaderMap) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, value) in headers {
        let has_any = |parts: &[&str]| parts.iter().any(|part| name.as_str().contains(part));
        if !has_any(&IDENTIFYING) || has_any(&NOT_IDENTIFYING) {
            continue;
        }
        let value: String = value.as_bytes().iter().copied().map(char::from).collect();
        if name == "cookie" {
            let counts = |cookie: &&str| !PASSING_COOKIES.iter().any(|start| cookie.starts_with(start));
            lines.extend(value.split(';').map(str::trim).filter(counts).map(|cookie| format!("cookie:{cookie}")));
        } else {
            lines.push(format!("{name}:{value}"));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use capture::secrets::Secrets;
    use serde::Deserialize;
    use serde_json::Value;

    use super::*;
    use crate::base::shared_cases;

    #[test]
    fn the_digests_of_credentials() {
        #[derive(Deserialize)]
        struct Case {
            name: String,
            headers: BTreeMap<String, String>,
            secrets: Vec<(String, String)>,
            digest: String,
        }
        for case in shared_cases::read::<Case>("secret-cases.json", "credentials") {
            let headers = case.headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            let headers: HeaderMap = headers.collect();
            assert_eq!(digest("salt", Some(&headers), &case.secrets), case.digest, "{}", case.name);
        }
    }

    #[test]
    fn the_names_of_secrets() {
        for (name, when) in shared_cases::read::<(String, String)>("secret-cases.json", "names") {
            let of_personal = Secrets { personal: [name.clone()].into(), ..Secrets::default() };
            let found = (Secrets::default().is_secret(&name), of_personal.is_secret(&name));
            assert_eq!(found, (when != "never", when == "always"), "{name}");
        }
    }

    #[test]
    fn the_replies_that_hold_a_secret() {
        for (body, has_secret) in shared_cases::read::<(Value, bool)>("secret-cases.json", "replies") {
            assert_eq!(Secrets::default().is_in(&body), has_secret, "{body}");
        }
    }
}
