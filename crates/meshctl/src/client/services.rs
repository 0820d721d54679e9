//! Service discovery, from the services that reply on NATS and the durable consumers on the stream.
//!
//! A service that is down still has its durable consumer, so it is reported as missing. A subscriber that does not use
//! this runtime opts out in its consumer's metadata. While JetStream is unavailable, only the services that reply are
//! known.

mod asked;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::base::outcome::{Failure, Outcome};
use crate::base::output::say;
use crate::client::broker::{Broker, RequestError};
use crate::client::control;
use crate::client::{STREAM, consumers};
use crate::project::nats::Declaration;
pub use asked::{Asked, Missing};

/// Where every service that is built with the services framework of NATS tells what it answers.
const INFO: &str = "$SRV.INFO";

/// In the metadata of a durable: `none` says that its service answers no questions.
const CONTROL: &str = "mesh.control";

/// The names of a service's control endpoints.
pub type Verbs = BTreeSet<String>;

/// What one replica says of itself.
#[derive(Debug, Deserialize)]
struct Info {
    name: String,
    #[serde(default)]
    endpoints: Vec<Endpoint>,
}

#[derive(Debug, Deserialize)]
struct Endpoint {
    subject: String,
}

/// Discovers the services and their endpoints. A service is missing if it has a durable consumer or is `declared`, and
/// replies neither to the broadcast nor to a direct request.
///
/// # Errors
/// When the broker does not reply, or refuses to list the consumers.
pub async fn discover(broker: &Broker, declared: BTreeSet<String>) -> anyhow::Result<Asked<Verbs>> {
    let (infos, consumers) = tokio::join!(control::ask_everybody::<Info>(broker, INFO), consumers(broker));
    let mut infos = infos.map_err(|error| error.during("cannot ask which services there are"))?;
    let consumers = unless_away(consumers)?;
    let mut expected = declared;
    expected.extend(with_durables(consumers.as_deref().unwrap_or_default()));
    let late = there(&infos, expected.clone()).missing.silent;
    infos.extend(by_name(broker, &late).await);
    let mut there = there(&infos, expected);
    there.missing.jetstream_away = consumers.is_none();
    Ok(there)
}

/// Asks each of them alone. When all are asked, nobody is waited for after a pause in the answers; a busy service comes later.
async fn by_name(broker: &Broker, services: &BTreeSet<String>) -> Vec<Info> {
    let subjects: Vec<String> = services.iter().map(|service| format!("{INFO}.{service}")).collect();
    let asked = join_all(subjects.iter().map(|subject| control::ask_everybody::<Info>(broker, subject))).await;
    // Who cannot be asked is as silent as who does not answer.
    asked.into_iter().flatten().flatten().collect()
}

/// The consumers of the stream. The stream is asked first: a list waits for the leader of each consumer, and when there is none
/// the stream says so sooner.
async fn consumers(broker: &Broker) -> anyhow::Result<Vec<Value>> {
    let stream = broker.api(&format!("STREAM.INFO.{STREAM}"), &json!({})).await;
    stream.map_err(|error| error.during(format!("cannot look at the stream {STREAM}")))?;
    consumers::list(broker, STREAM).await
}

/// The consumers that were listed, none when there is no stream; nothing when JetStream cannot say.
fn unless_away(listed: anyhow::Result<Vec<Value>>) -> anyhow::Result<Option<Vec<Value>>> {
    match listed {
        Ok(consumers) => Ok(Some(consumers)),
        Err(error) if error.downcast_ref().is_some_and(RequestError::is_not_found) => Ok(Some(Vec::new())),
        Err(error) if error.downcast_ref().is_some_and(RequestError::is_refused) => Err(error),
        Err(_) => Ok(None),
    }
}

/// The declared services that should have control endpoints.
pub fn declared(declaration: &Declaration) -> BTreeSet<String> {
    let consumers = declaration.consumers.iter();
    let answering = consumers.filter(|(_, config)| config.get("metadata").is_none_or(should_answer));
    answering.map(|(name, _)| name.clone()).collect()
}

/// The services of these consumers that should answer.
fn with_durables(consumers: &[Value]) -> BTreeSet<String> {
    let configs = consumers.iter().map(|consumer| &consumer["config"]);
    let durables = configs.filter(|config| should_answer(&config["metadata"]));
    durables.filter_map(|config| config["durable_name"].as_str()).map(str::to_owned).collect()
}

pub(crate) fn should_answer(metadata: &Value) -> bool {
    metadata[CONTROL] != "none"
}

/// Who answers as a service of the runtime, and who of the expected does not.
fn there(infos: &[Info], expected: BTreeSet<String>) -> Asked<Verbs> {
    let mut answered: BTreeMap<String, Verbs> = BTreeMap::new();
    for Info { name, endpoints } in infos {
        let prefix = control::subject(name, "");
        let verbs = endpoints.iter().filter_map(|endpoint| endpoint.subject.strip_prefix(&prefix));
        let verbs: Verbs = verbs.map(str::to_owned).collect();
        if !verbs.is_empty() {
            answered.entry(name.clone()).or_default().extend(verbs);
        }
    }
    let silent = expected.into_iter().filter(|name| !answered.contains_key(name)).collect();
    Asked { answered, missing: Missing { silent, ..Missing::default() } }
}

/// Returns the named service without checking it, or else all services that have the endpoint `verb`. Missing services
/// are reported on standard error.
///
/// # Errors
/// When no service is named, and the broker does not reply or no service has the endpoint.
pub async fn find(broker: &Broker, named: Option<&str>, verb: &str) -> anyhow::Result<Asked<()>> {
    if let Some(service) = named {
        return Ok(Asked::alone(service, ()));
    }
    let found = who_knows(verb, discover(broker, BTreeSet::new()).await?);
    if !found.missing.is_nothing() {
        say(format_args!("{}: going on without it", found.missing));
    }
    if found.answered.is_empty() { Err(Failure::unreachable(format!("no service answers {verb}"))) } else { Ok(found) }
}

fn who_knows(verb: &str, there: Asked<Verbs>) -> Asked<()> {
    let knowing = there.answered.into_iter().filter(|(_, verbs)| verbs.contains(verb));
    Asked { answered: knowing.map(|(name, _)| (name, ())).collect(), missing: there.missing }
}

/// Sends the same request, concurrently, to the services that [`find`] returns.
///
/// # Errors
/// When no service replies; for a named service, also its own error.
pub async fn ask<A: DeserializeOwned>(
    broker: &Broker,
    named: Option<&str>,
    verb: &str,
    question: &Value,
) -> anyhow::Result<Asked<A>> {
    if let Some(service) = named {
        let answer = control::ask_for(broker, service, verb, question).await;
        let answer = answer.map_err(|error| error.during(format!("cannot ask {service} for {verb}")))?;
        return Ok(Asked::alone(service, answer));
    }
    let found = find(broker, None, verb).await?;
    let services: Vec<String> = found.answered.into_keys().collect();
    let answers = join_all(services.iter().map(|service| control::ask_for::<A>(broker, service, verb, question))).await;
    let mut asked = Asked::without(found.missing);
    services.into_iter().zip(answers).for_each(|(service, answer)| asked.take(service, answer));
    if asked.answered.is_empty() {
        // There is nothing to print, and why is all that can be said.
        asked.missing.ended(Outcome::No)?;
    }
    Ok(asked)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;

    use super::*;

    fn info(name: &str, verbs: &[&str]) -> Info {
        let endpoints = verbs.iter().map(|verb| Endpoint { subject: format!("mesh.ctl.{name}.{verb}") }).collect();
        Info { name: name.to_owned(), endpoints }
    }

    fn durable(name: &str, metadata: &Value) -> Value {
        json!({ "config": { "durable_name": name, "metadata": metadata } })
    }

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_service_is_known_by_its_answer_or_by_its_durable() {
        let infos = [
            info("loyalty", &["status", "dead.list"]),
            info("loyalty", &["status", "dead.list"]),
            info("notifications", &["status"]),
            // Another make of service on the same NATS.
            Info { name: "billing".to_owned(), endpoints: vec![Endpoint { subject: "billing.ask".to_owned() }] },
        ];
        let consumers = [
            durable("loyalty", &json!({ "_nats.level": "1" })),
            durable("payments", &json!(null)),
            durable("audit", &json!({ "mesh.control": "none" })),
            // An ephemeral one.
            json!({ "config": { "name": "x" } }),
        ];
        let there = there(&infos, with_durables(&consumers));
        let answered = [("loyalty", names(&["dead.list", "status"])), ("notifications", names(&["status"]))];
        assert_eq!(there.answered, BTreeMap::from(answered.map(|(name, verbs)| (name.to_owned(), verbs))));
        assert_eq!(there.missing, Missing { silent: names(&["payments"]), ..Missing::default() });
    }

    #[test]
    fn jetstream_is_away_when_it_says_neither_which_durables_there_are_nor_that_it_may_not() {
        let listed = |error: RequestError| unless_away(Err(error.during("cannot look at the stream EVT")));
        let api = |code| RequestError::Api { code, description: "in its words".to_owned() };
        assert_eq!(unless_away(Ok(vec![json!(1)])).unwrap(), Some(vec![json!(1)]));
        assert_eq!(listed(api(10_059)).unwrap(), Some(Vec::new()), "there is no stream yet");
        let subject = "$JS.API.STREAM.INFO.EVT".to_owned();
        let late = RequestError::NoAnswer { subject: subject.clone(), why: "timed out".to_owned() };
        // Without a leader, switched off, no leader of the stream.
        for away in [api(10_008), RequestError::NobodyListens(subject), late] {
            assert_eq!(listed(away).unwrap(), None);
        }
        assert!(listed(RequestError::Refused("Permissions Violation".to_owned())).is_err());
    }

    #[test]
    fn what_is_declared_should_answer_unless_it_says_that_it_does_not() {
        let mut declaration = Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap();
        declaration.consumers.retain(|name, _| name == "orders" || name == "payments");
        let silent = json!({ "mesh.control": "none" });
        declaration.consumers.get_mut("payments").unwrap().insert("metadata".to_owned(), silent);
        assert_eq!(declared(&declaration), names(&["orders"]));
    }

    #[test]
    fn a_verb_is_for_those_that_know_it() {
        let infos = [info("orders", &["dead.list"]), info("audit", &["status"])];
        let found = who_knows("dead.list", there(&infos, names(&["orders", "payments"])));
        assert_eq!(found.answered.into_keys().collect::<Vec<_>>(), ["orders"]);
        assert_eq!(found.missing.silent, names(&["payments"]));
    }
}
