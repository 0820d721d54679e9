//! Keeps the secrets of an operation's requests and replies out of the database.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use capture::secrets::{Secrets, redact};
use capture::state;
use envelope::json::Json;
use serde_json::Value;

use super::operation::Operation;
use super::reply::{AWAITED_KEY, Rendered};
use super::{Problem, secret_types};

const PATH: &str = "mesh.path";
const BODY: &str = "mesh.body";

/// Lists the fields of a request's record that its operation declares as secret, by their names or by their types.
pub(crate) type DeclaredSecrets = Arc<dyn Fn(&Value) -> BTreeSet<String> + Send + Sync>;

/// The path's parameters and the body of a request.
#[derive(Debug)]
pub(super) struct Input<'a> {
    pub(super) path: Vec<(String, String)>,
    /// JSON, or nothing.
    pub(super) body: Cow<'a, [u8]>,
}

/// A request that had secrets.
pub(super) struct Redacted {
    /// The request without them. The fields of its body are sorted.
    pub(super) input: Input<'static>,
    /// The name and the JSON of each secret.
    pub(super) secrets: Vec<(String, String)>,
}

impl Redacted {
    /// None for a request without secrets. `body` is the parsed body of `input`.
    pub(super) fn of(
        input: &Input<'_>,
        body: Value,
        secret_fields: fn(&Value) -> BTreeSet<String>,
        personal: &[&str],
    ) -> serde_json::Result<Option<Self>> {
        let path: Value = input.path.iter().cloned().collect();
        let mut record = Value::from_iter([(PATH, path), (BODY, body)]);
        let rules = Secrets { secret: secret_fields(&record), personal: names(personal) };
        let is_secret = |name: &str| rules.is_secret(name);
        let secrets = redact(&mut record, &is_secret);
        if secrets.is_empty() {
            return Ok(None);
        }
        let mut body = Vec::new();
        if !input.body.is_empty() {
            // The parsed body has rounded its numbers.
            record[BODY] = state::from_json(&Json::parse(&input.body)?);
            redact(&mut record, &is_secret);
            body = state::to_json(&record[BODY]).to_string().into_bytes();
        }
        let value_of = |name: &str| record[PATH][name].as_str().unwrap_or_default().to_owned();
        let path = input.path.iter().map(|(name, _)| (name.clone(), value_of(name))).collect();
        Ok(Some(Self { input: Input { path, body: body.into() }, secrets }))
    }
}

/// The [`DeclaredSecrets`] of `O`.
pub(crate) fn declared<O: Operation>(record: &Value) -> BTreeSet<String> {
    let mut secret = names(O::SECRET);
    secret.extend(secret_types::fields::<O::Body>(&record[BODY]));
    secret.extend(secret_types::fields::<O::Path>(&record[PATH]));
    if secret_types::is_secret::<O::Body>() {
        secret.insert(BODY.to_owned());
    }
    if secret_types::is_secret::<O::Path>() {
        secret.extend(record[PATH].as_object().into_iter().flat_map(|path| path.keys().cloned()));
    }
    secret
}

/// The reply that recovery stores. A repeat of a request whose reply held a secret is told so, and can still wait for the outcome.
pub(super) fn without_secret(reply: &Rendered) -> Rendered {
    if !serde_json::from_slice::<Value>(&reply.body).is_ok_and(|body| Secrets::default().is_in(&body)) {
        return reply.clone();
    }
    let problem = Problem::conflict("the request was done, and its reply was not stored because it held a secret");
    let mut stored = Rendered::of_problem(&problem);
    stored.headers.extend(reply.headers.iter().filter(|(name, _)| name == AWAITED_KEY.as_str()).cloned());
    stored
}

fn names(declared: &[&str]) -> BTreeSet<String> {
    declared.iter().map(|name| (*name).to_owned()).collect()
}
