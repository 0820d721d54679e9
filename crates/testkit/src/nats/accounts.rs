//! Reads the `accounts` section of a server's configuration, and restates it as the claims of account JWTs.

use std::time::Duration;

use serde_json::{Value, json};

/// The name of the section.
pub(super) const SECTION: &str = "accounts";

/// The name of the account with JetStream.
pub(super) fn hub(section: &Value) -> Option<&str> {
    let mut accounts = section.as_object()?.iter();
    accounts.find(|(_, account)| account.get("jetstream").is_some()).map(|(name, _)| name.as_str())
}

/// The account that a user joins; none without the section.
pub(super) fn of_user<'a>(section: &'a Value, user: &'a str) -> Option<&'a str> {
    section.get(user).map(|_| user).or_else(|| hub(section))
}

/// An account's exports as claims. They are public: only the operator can sign an account that imports them.
pub(super) fn exports(account: &Value) -> Vec<Value> {
    claims(&account["exports"], |kind, export| {
        let mut claim = json!({ "type": kind, "subject": export[kind] });
        if export["response_type"] == "stream" {
            claim["response_type"] = "Stream".into();
        }
        if let Some(seconds) = export["response_threshold"].as_str().and_then(|it| it.strip_suffix('s')?.parse().ok()) {
            claim["response_threshold"] = json!(Duration::from_secs(seconds).as_nanos());
        }
        claim
    })
}

/// An account's imports as claims, all from the account with the public key `exporter`.
pub(super) fn imports(account: &Value, exporter: &str) -> Vec<Value> {
    claims(
        &account["imports"],
        |kind, import| json!({ "type": kind, "subject": import[kind]["subject"], "account": exporter }),
    )
}

/// Converts a list, and leaves out the claims that another covers: they would make the token invalid.
fn claims(list: &Value, convert: impl Fn(&str, &Value) -> Value) -> Vec<Value> {
    let mut claims: Vec<Value> = Vec::new();
    for item in list.as_array().into_iter().flatten() {
        let claim = convert(if item.get("service").is_some() { "service" } else { "stream" }, item);
        if !claims.iter().any(|known| covers(known, &claim)) {
            claims.retain(|known| !covers(&claim, known));
            claims.push(claim);
        }
    }
    claims
}

fn covers(wide: &Value, narrow: &Value) -> bool {
    let [mut pattern, mut subject] =
        [wide, narrow].map(|claim| claim["subject"].as_str().unwrap_or_default().split('.'));
    loop {
        match (pattern.next(), subject.next()) {
            (None, None) | (Some(">"), Some(_)) => return wide["type"] == narrow["type"],
            (Some(wanted), Some(token)) if wanted == token || (wanted == "*" && token != ">") => {}
            _ => return false,
        }
    }
}
