//! Derives a NATS account for each service from the users' permissions.
//!
//! NATS does not check reply subjects, so within one account a service can make the server publish anywhere. Across
//! accounts, a response returns to the account that asked. So JetStream and the tools live in [`HUB`], and a service's
//! account imports from it just what the service's user may publish and subscribe to.
//!
//! A subject that the service may publish to becomes a service import, and one that it may subscribe to becomes a stream import.
//! The header `Nats-Trace-Dest` needs no such care: nats-server 2.14.6 and 2.15.1 check it like a publish.
//!
//! The chart `mesh` derives the same in `_accounts.tpl`.

use serde_json::{Value, json};

use crate::nats::{Permissions, User};
use crate::permissions::{READ_ONLY, inbox_prefix};

/// The account of JetStream, and of every user that is neither a service nor read-only. No service can have this name.
pub const HUB: &str = "MESH";

/// In an account that does not import this subject, the server also answers each API request with "JetStream not enabled".
const ACCOUNT_INFO: &str = "$JS.API.INFO";

/// How long the server keeps the return path of a silent pull. It keeps that of every finished pull as long, so this is
/// below its default of two minutes, and above the 30 seconds for which NATS clients pull by default.
const PULL_SILENCE_MAX: &str = "40s";

/// The `accounts` section of a server's configuration, without the users.
pub fn of_users(users: &[User]) -> Value {
    section(users.iter().map(|user| (user.name.as_str(), &user.permissions)))
}

/// Like [`of_users`], from names and permissions.
pub fn section<'a>(users: impl Iterator<Item = (&'a str, &'a Permissions)>) -> Value {
    let mut accounts = json!({});
    let mut exports = Vec::new();
    for (service, permissions) in users.filter(|(name, permissions)| account_of(name, permissions) != HUB) {
        let mut imports = Vec::new();
        for (kind, subject) in imported(service, permissions) {
            let mut export = json!({ kind: subject, "accounts": [service] });
            if kind == "service" && subject.contains(".CONSUMER.MSG.NEXT.") {
                export["response_type"] = "stream".into();
                export["response_threshold"] = PULL_SILENCE_MAX.into();
            }
            exports.push(export);
            imports.push(json!({ kind: { "account": HUB, "subject": subject } }));
        }
        accounts[service] = json!({ "imports": imports });
    }
    accounts[HUB] = json!({ "jetstream": "enabled", "exports": exports });
    accounts
}

/// The account of a user. A service is recognised by the control endpoints that it may serve.
pub fn account_of<'a>(user: &'a str, permissions: &Permissions) -> &'a str {
    let is_service = permissions.subscribe.allow.contains(&format!("mesh.ctl.{user}.>"));
    if is_service || user.ends_with(READ_ONLY) { user } else { HUB }
}

/// The subjects that cross the border of a service's account: outwards as a `service`, inwards as a `stream`. Its inbox
/// stays inside, as does a subject in both lists, over which its replicas talk to each other.
fn imported<'a>(service: &str, permissions: &'a Permissions) -> Vec<(&'static str, &'a str)> {
    let publish = &permissions.publish.allow;
    let subscribe = &permissions.subscribe.allow;
    let inbox = format!("{}.", inbox_prefix(service));
    let mut imported = vec![("service", ACCOUNT_INFO)];
    for (kind, subjects, opposite) in [("service", publish, subscribe), ("stream", subscribe, publish)] {
        for subject in subjects.iter().filter(|subject| !opposite.contains(subject) && !subject.starts_with(&inbox)) {
            if !imported.contains(&(kind, subject.as_str())) {
                imported.push((kind, subject));
            }
        }
    }
    imported
}
