//! Service discovery, from the services that reply on NATS and the durable consumers on the stream.
//!
//! A service that is down still has its durable consumer, so it is reported as missing. A subscriber that does not use
//! this runtime opts out in its consumer's metadata. While JetStream is unavailable, only the services that reply are
//! known.

mod asked;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cli_base::outcome::{Failure, Outcome};
use cli_base::output::say;
use futures_util::future::join_all;
use project::nats::Declaration;
use protocol::endpoint::Endpoint;
use protocol::{Request, View};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use crate::broker::{Broker, RequestError};
use crate::control;
use crate::jetstream::ConsumerInfo;
use crate::{STREAM, consumers};
pub use asked::{Asked, Missing};

/// The discovery subject of the NATS services framework. Every service replies with its endpoints.
const INFO: &str = "$SRV.INFO";

/// A key in a durable consumer's metadata. The value `none` means that its service has no control endpoints.
const CONTROL: &str = "mesh.control";

/// The names of a service's control endpoints.
pub type Verbs = BTreeSet<String>;

/// One replica's reply to a discovery request.
#[derive(Debug, Deserialize)]
struct Info {
    name: String,
    #[serde(default)]
    endpoints: Vec<EndpointInfo>,
}

#[derive(Debug, Deserialize)]
struct EndpointInfo {
    subject: String,
}

/// Discovers the services and their endpoints. A service is missing if it has a durable consumer or is `declared`, and
/// replies neither to the broadcast nor to a direct request.
///
/// # Errors
/// When the broker does not reply, or refuses to list the consumers.
pub async fn discover(broker: &Broker, declared: BTreeSet<String>) -> anyhow::Result<Asked<Verbs>> {
    discover_within(broker, declared, Duration::MAX).await
}

/// Like [`discover`], but waits at most `patience` for a service that has missed the broadcast.
pub async fn discover_within(
    broker: &Broker,
    declared: BTreeSet<String>,
    patience: Duration,
) -> anyhow::Result<Asked<Verbs>> {
    let (infos, consumers) = tokio::join!(control::ask_everybody::<Info>(broker, INFO), consumers(broker));
    let mut infos = infos.map_err(|error| error.during("cannot discover the services"))?;
    let consumers = unless_unavailable(consumers)?;
    let mut expected = declared;
    expected.extend(with_durables(consumers.as_deref().unwrap_or_default()));
    let late = discovered(&infos, expected.clone()).missing.silent;
    infos.extend(by_name(broker, &late, patience).await);
    let mut discovered = discovered(&infos, expected);
    discovered.missing.jetstream_away = consumers.is_none();
    Ok(discovered)
}

/// Queries each service by name. A broadcast stops waiting after a pause in the replies, and so can miss a busy service.
async fn by_name(broker: &Broker, services: &BTreeSet<String>, patience: Duration) -> Vec<Info> {
    let subjects: Vec<String> = services.iter().map(|service| format!("{INFO}.{service}")).collect();
    let asked = subjects.iter().map(|subject| timeout(patience, control::ask_everybody::<Info>(broker, subject)));
    // A late or failed request counts as no reply.
    join_all(asked).await.into_iter().flatten().flatten().flatten().collect()
}

/// Lists the stream's consumers. Stream info is requested first because it fails sooner without a leader; the list waits for
/// each consumer's leader.
async fn consumers(broker: &Broker) -> anyhow::Result<Vec<ConsumerInfo>> {
    let stream = broker.stream_info(STREAM).await;
    stream.map_err(|error| error.during(format!("cannot look at the stream {STREAM}")))?;
    consumers::infos(broker, STREAM).await
}

/// The listed consumers: empty when there is no stream, `None` when JetStream is unavailable.
fn unless_unavailable<T>(listed: anyhow::Result<Vec<T>>) -> anyhow::Result<Option<Vec<T>>> {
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

/// The services of these consumers that should have control endpoints.
fn with_durables(consumers: &[ConsumerInfo]) -> BTreeSet<String> {
    let answering = consumers.iter().filter(|consumer| should_answer(&consumer.config["metadata"]));
    answering.filter_map(ConsumerInfo::durable_name).map(str::to_owned).collect()
}

/// Whether the service of a consumer with this metadata is expected to have control endpoints.
pub fn should_answer(metadata: &Value) -> bool {
    metadata[CONTROL] != "none"
}

/// Groups the control endpoints by service, and marks the expected services that did not reply as missing.
fn discovered(infos: &[Info], expected: BTreeSet<String>) -> Asked<Verbs> {
    let mut answered: BTreeMap<String, Verbs> = BTreeMap::new();
    for Info { name, endpoints } in infos {
        let prefix = control::subject(name, "");
        let endpoint_names = endpoints.iter().filter_map(|endpoint| endpoint.subject.strip_prefix(&prefix));
        let endpoint_names: Verbs = endpoint_names.map(str::to_owned).collect();
        if !endpoint_names.is_empty() {
            answered.entry(name.clone()).or_default().extend(endpoint_names);
        }
    }
    let silent = expected.into_iter().filter(|name| !answered.contains_key(name)).collect();
    Asked { answered, missing: Missing { silent, ..Missing::default() } }
}

/// Returns the named service without checking it, or else all services that have the endpoint. Missing services
/// are reported on standard error.
///
/// # Errors
/// When no service is named, and the broker does not reply or no service has the endpoint.
pub async fn find(broker: &Broker, named: Option<&str>, endpoint: Endpoint) -> anyhow::Result<Asked<()>> {
    if let Some(service) = named {
        return Ok(Asked::alone(service, ()));
    }
    let found = with_endpoint(endpoint.name(), discover(broker, BTreeSet::new()).await?);
    if !found.missing.is_nothing() {
        say(format_args!("{}: continuing with the other services", found.missing));
    }
    if found.answered.is_empty() {
        Err(Failure::unreachable(format!("no service answers {}", endpoint.name())))
    } else {
        Ok(found)
    }
}

fn with_endpoint(endpoint_name: &str, discovered: Asked<Verbs>) -> Asked<()> {
    let matching = discovered.answered.into_iter().filter(|(_, endpoint_names)| endpoint_names.contains(endpoint_name));
    Asked { answered: matching.map(|(name, _)| (name, ())).collect(), missing: discovered.missing }
}

/// Sends the same request, concurrently, to the services that [`find`] returns.
///
/// # Errors
/// When no service replies; for a named service, also its own error.
pub async fn ask<V: View>(
    broker: &Broker,
    named: Option<&str>,
    request: &impl Request<Reply = V::Of>,
) -> anyhow::Result<Asked<V>> {
    let endpoint = request.endpoint();
    if let Some(service) = named {
        let answer = control::ask_as(broker, service, request).await;
        let answer = answer.map_err(|error| error.during(format!("cannot ask {service} for {}", endpoint.name())))?;
        return Ok(Asked::alone(service, answer));
    }
    let found = find(broker, None, endpoint).await?;
    let services: Vec<String> = found.answered.into_keys().collect();
    let answers = join_all(services.iter().map(|service| control::ask_as(broker, service, request))).await;
    let mut asked = Asked::without(found.missing);
    services.into_iter().zip(answers).for_each(|(service, answer)| asked.take(service, answer));
    if asked.answered.is_empty() {
        // With no replies to print, the command fails with the reasons.
        asked.missing.ended(Outcome::No)?;
    }
    Ok(asked)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;

    use super::*;

    fn info(name: &str, endpoint_names: &[&str]) -> Info {
        let endpoints = endpoint_names
            .iter()
            .map(|endpoint_name| EndpointInfo { subject: format!("mesh.ctl.{name}.{endpoint_name}") })
            .collect();
        Info { name: name.to_owned(), endpoints }
    }

    fn durable(name: &str, metadata: &Value) -> ConsumerInfo {
        ConsumerInfo { config: json!({ "durable_name": name, "metadata": metadata }), ..ConsumerInfo::default() }
    }

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_service_is_discovered_by_its_reply_or_its_consumer() {
        let infos = [
            info("loyalty", &["status", "dead.list"]),
            info("loyalty", &["status", "dead.list"]),
            info("notifications", &["status"]),
            // A service on the same NATS that does not use this runtime.
            Info { name: "billing".to_owned(), endpoints: vec![EndpointInfo { subject: "billing.ask".to_owned() }] },
        ];
        let consumers = [
            durable("loyalty", &json!({ "_nats.level": "1" })),
            durable("payments", &json!(null)),
            durable("audit", &json!({ "mesh.control": "none" })),
            // An ephemeral one.
            ConsumerInfo { config: json!({ "name": "x" }), ..ConsumerInfo::default() },
        ];
        let discovered = discovered(&infos, with_durables(&consumers));
        let answered = [("loyalty", names(&["dead.list", "status"])), ("notifications", names(&["status"]))];
        assert_eq!(
            discovered.answered,
            BTreeMap::from(answered.map(|(name, endpoint_names)| (name.to_owned(), endpoint_names)))
        );
        assert_eq!(discovered.missing, Missing { silent: names(&["payments"]), ..Missing::default() });
    }

    #[test]
    fn errors_other_than_not_found_or_refused_mean_jetstream_is_unavailable() {
        let listed =
            |error: RequestError| unless_unavailable::<Value>(Err(error.during("cannot look at the stream EVT")));
        let api = |code| RequestError::Api { code, description: "in its words".to_owned() };
        assert_eq!(unless_unavailable(Ok(vec![json!(1)])).unwrap(), Some(vec![json!(1)]));
        assert_eq!(listed(api(10_059)).unwrap(), Some(Vec::new()), "there is no stream yet");
        let subject = "$JS.API.STREAM.INFO.EVT".to_owned();
        let late = RequestError::NoAnswer { subject: subject.clone(), why: "timed out".to_owned() };
        // No cluster leader, JetStream disabled, no stream leader.
        for unavailable in [api(10_008), RequestError::NobodyListens(subject), late] {
            assert_eq!(listed(unavailable).unwrap(), None);
        }
        assert!(listed(RequestError::Refused("Permissions Violation".to_owned())).is_err());
    }

    #[test]
    fn a_declared_service_is_expected_to_reply_unless_it_opts_out() {
        let mut declaration = Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap();
        declaration.consumers.retain(|name, _| name == "orders" || name == "payments");
        let silent = json!({ "mesh.control": "none" });
        declaration.consumers.get_mut("payments").unwrap().insert("metadata".to_owned(), silent);
        assert_eq!(declared(&declaration), names(&["orders"]));
    }

    #[test]
    fn only_services_with_the_endpoint_are_selected() {
        let infos = [info("orders", &["dead.list"]), info("audit", &["status"])];
        let found = with_endpoint("dead.list", discovered(&infos, names(&["orders", "payments"])));
        assert_eq!(found.answered.into_keys().collect::<Vec<_>>(), ["orders"]);
        assert_eq!(found.missing.silent, names(&["payments"]));
    }
}
