//! Queries the servers and services for the observations that [`super::checks`] evaluates.

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::HeaderMap;
use cli_base::outcome::Failure;
use client::broker::{ANSWER_WITHIN, Broker, RequestError};
use client::control;
use client::jetstream::StreamInfo;
use client::services::{self, Verbs};
use client::target::Target;
use futures_util::future::join_all;
use project::nats::{Config, Declaration};
use project::permissions::OPERATOR;
use protocol::endpoint::Endpoint;
use protocol::outbox::OutboxRequest;
use protocol::status::StatusReply;
use serde_json::Value;

use super::checks;
use super::expected::{Expected, Local};
use super::{
    Check, Finding, State, accounts, certificates, connections, contracts, dead_letters, library, omissions, order,
    replies, retention, route, space, subscribers,
};
use crate::commands::outbox;

/// The number of samples of a consumer, and the interval between them.
const SAMPLES: usize = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The subject of a nonexistent event, for testing the operator's permissions.
const PROBE: &str = "evt.doctor.probe.v1.0";

/// The name of the trial NATS server in the chart `mesh`. Any other server without authentication fails the permissions check.
const TRIAL_SERVER: &str = "mesh-trial";

/// Runs all checks in dependency order.
pub(super) async fn all(
    target: &Target,
    local: Local,
    monitor_url: Option<&str>,
    probe: bool,
) -> anyhow::Result<Vec<Check>> {
    let broker = match Broker::connect(target, OPERATOR).await {
        Ok(broker) => broker,
        Err(error) => {
            let remedy = "start the server, or name the right address and credentials";
            return Ok(vec![Check::failed(Finding::BrokerUnreachable, "broker", format!("{error:#}"), remedy)]);
        }
    };
    let server = broker.client.server_info();
    let mut found =
        vec![Check::ok("broker", format!("connected to {}", target.nats_url)), checks::version(&server.version)];
    found.push(sync(monitor_url).await);
    found.extend(certificates::check(target, server.tls_required, async { varz(monitor_url?).await.ok() }).await);
    let expected = local.resolve(&broker).await?;
    found.extend(expected.check.clone());
    let declaration = &expected.submission.declaration;
    let stream = declaration.stream_name();
    let info = broker.stream_info(stream).await;
    let outage = info.as_ref().err().and_then(checks::jetstream);
    // Without JetStream, further requests to it would only time out. Services can still answer.
    let is_there = outage.is_none();
    found.extend(outage);
    if server.server_name == TRIAL_SERVER && !server.auth_required {
        let detail = "the server of a trial has no users";
        let remedy = "see docs/install.md for production";
        found.push(Check::skipped(Finding::PermissionsUntried, "permissions", detail).with_remedy(remedy));
    } else if is_token(target) {
        let detail = "every client has the same token, so any service may publish as another, and delete the stream";
        let remedy = "give each service a user of its own, with what `meshctl nats permissions --operator` prints";
        found.push(Check::warning(Finding::TokenShared, "permissions", detail, remedy));
    } else {
        found.push(permissions(&broker, declaration).await);
        let (replies, accounts) = tokio::join!(replies::check(&broker), accounts::check(&broker));
        found.extend(replies.into_iter().chain(accounts));
    }
    if is_there {
        found.extend(assets(&broker, &expected).await);
        found.extend(contracts::check(&broker, &expected.installed).await);
    }
    if info.is_ok() {
        found.extend(stored(&broker, stream, monitor_url).await);
    }
    let consumers = declaration.consumers.iter().filter(|_| is_there);
    let deliveries = join_all(consumers.map(|(service, config)| pulling(&broker, stream, service, config)));
    let copies = copies(&broker, stream, info.ok());
    let services = examine_services(&broker, declaration, is_there, probe && is_there);
    let (copies, deliveries, services) = tokio::join!(copies, deliveries, services);
    found.extend(copies);
    found.extend(deliveries);
    found.extend(services);
    Ok(found)
}

/// Checks the stream's space, and the consumers for which it keeps events.
async fn stored(broker: &Broker, stream: &str, monitor_url: Option<&str>) -> Vec<Check> {
    let retained = deploy::retention::inspect(broker).await;
    let kept_for = retained.as_ref().ok().filter(|it| it.is_extended).map_or(&[][..], |it| &it.behind);
    let mut found = vec![space::check(broker, stream, kept_for, async { varz(monitor_url?).await.ok() }).await];
    match &retained {
        Ok(retained) => found.extend(retention::abandoned(retained)),
        Err(error) => {
            let detail = format!("cannot be read: {error:#}");
            found.push(Check::skipped(Finding::RetentionUnknown, format!("retention of {stream}"), detail));
        }
    }
    found
}

fn is_token(target: &Target) -> bool {
    let credentials = target.credentials.as_deref().and_then(|file| client::broker::credentials(file).ok());
    credentials.is_some_and(|credentials| credentials.is_token())
}

/// Checks the stream's replicas. Those of a busy stream lag briefly, so only persistent lag is reported.
async fn copies(broker: &Broker, stream: &str, info: Option<StreamInfo>) -> Option<Check> {
    let mut found = checks::copies(stream, &info?)?;
    for _ in 1..SAMPLES {
        if found.state == State::Ok {
            break;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let Ok(info) = broker.stream_info(stream).await else { break };
        found = checks::copies(stream, &info)?;
    }
    Some(found)
}

/// Compares streams, buckets and consumers with their declarations.
async fn assets(broker: &Broker, expected: &Expected) -> Vec<Check> {
    match deploy::compare(broker, &expected.submission, &expected.installed, false).await {
        Ok(report) => expected.with_remedies(&report.plan, checks::declared(&report.plan)),
        // The stream answered, but another asset is unavailable.
        Err(error) if matches!(error.downcast_ref(), Some(Failure::Unreachable(_))) => {
            vec![checks::jetstream_unavailable(format!("{error:#}"))]
        }
        Err(error) => {
            let remedy = "let the operator read the JetStream API";
            vec![Check::failed(Finding::StreamUnreadable, "stream", format!("{error:#}"), remedy)]
        }
    }
}

/// Examines every service that answers or is declared.
async fn examine_services(broker: &Broker, declaration: &Declaration, has_jetstream: bool, probe: bool) -> Vec<Check> {
    let found = match services::discover(broker, services::declared(declaration)).await {
        Ok(found) => found,
        Err(error) => {
            let remedy = "give the operator the permissions of nats/users.json";
            return vec![Check::failed(Finding::ServicesUnknown, "services", format!("{error:#}"), remedy)];
        }
    };
    let nothing = Verbs::new();
    let silent = found.missing.silent.iter().map(|name| (name, &nothing));
    let all: BTreeMap<&String, &Verbs> = found.answered.iter().chain(silent).collect();
    let examined = all.into_iter().map(|(name, endpoints)| async move {
        let probe = probe && endpoints.contains(Endpoint::RouteProbe.name()) && route::is_there(declaration, name);
        let of_subscribers = async {
            match has_jetstream && endpoints.contains(Endpoint::Status.name()) {
                true => subscribers::check(broker, name).await,
                false => Vec::new(),
            }
        };
        let of_service = async {
            let replicas = control::statuses(broker, name).await;
            let replicas = replicas.map(|replies| Vec::from_iter(replies.into_iter().map(|reply| reply.content)));
            (examine_service(broker, name, endpoints, &replicas, probe).await, replicas.unwrap_or_default())
        };
        let ((of_service, replicas), of_subscribers) = tokio::join!(of_service, of_subscribers);
        ([of_service, of_subscribers].concat(), (name.as_str(), replicas))
    });
    let (checks, services): (Vec<_>, Vec<_>) = join_all(examined).await.into_iter().unzip();
    let replicas = services.iter().flat_map(|(name, replicas)| replicas.iter().map(|replica| (*name, replica)));
    [checks.concat(), connections::check(replicas)].concat()
}

async fn sync(monitor_url: Option<&str>) -> Check {
    let remedy = "name the monitoring endpoint with --monitor-url";
    let Some(url) = monitor_url else {
        let detail = "only the monitoring endpoint reports it";
        return Check::skipped(Finding::SyncUnknown, "disk sync", detail).with_remedy(remedy);
    };
    match varz(url).await {
        Ok(varz) => checks::sync(&varz),
        Err(error) => {
            let detail = format!("the monitoring endpoint does not answer: {:#}", anyhow::Error::new(error));
            Check::skipped(Finding::SyncUnknown, "disk sync", detail).with_remedy(remedy)
        }
    }
}

async fn varz(monitor_url: &str) -> reqwest::Result<Value> {
    let http = reqwest::Client::builder().timeout(sagamesh::patience::limit(ANSWER_WITHIN)).build()?;
    http.get(format!("{}/varz", monitor_url.trim_end_matches('/'))).send().await?.error_for_status()?.json().await
}

/// Tries to publish an event as the operator, which must be denied. If it is allowed, the header makes the server discard the
/// event.
async fn permissions(broker: &Broker, declaration: &Declaration) -> Check {
    let name = "permissions";
    let remedy = "give the users of the server what nats/users.json lists, and nothing else";
    let mut headers = HeaderMap::new();
    headers.insert("Nats-Expected-Stream", format!("not-{}", declaration.stream_name()));
    match broker.request_with_headers(PROBE, headers, Vec::new()).await {
        Err(RequestError::Refused(_)) => Check::ok(name, "the operator may not publish events, as declared"),
        Ok(_) => Check::failed(Finding::OperatorSpeaks, name, "the operator may publish events", remedy),
        Err(error) => {
            let detail = format!("cannot be tried: {error}");
            Check::skipped(Finding::PermissionsUntried, name, detail).with_remedy(remedy)
        }
    }
}

async fn pulling(broker: &Broker, stream: &str, service: &str, config: &Config) -> Check {
    let mut seen = Vec::new();
    for _ in 0..SAMPLES {
        let Ok(info) = broker.consumer_info(stream, service).await else { break };
        seen.push(info);
        if seen.last().is_some_and(|info| info.num_waiting > 0) {
            break;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    checks::pulling(service, &seen, config.get("max_ack_pending").and_then(Value::as_u64))
}

async fn examine_service(
    broker: &Broker,
    service: &str,
    endpoints: &Verbs,
    answers: &Result<Vec<StatusReply>, RequestError>,
    probe: bool,
) -> Vec<Check> {
    let replicas = match answers {
        Ok(answers) => checks::replicas(service, &Vec::from_iter(answers.iter().map(|it| it.readiness.clone()))),
        Err(error) => {
            let remedy = "use a meshctl of the same release";
            Check::failed(Finding::ServiceUnreadable, format!("service {service}"), error.to_string(), remedy)
        }
    };
    let has_failed = replicas.state == State::Failed;
    let mut found = vec![replicas];
    let answers = answers.as_deref().unwrap_or_default();
    found.extend(retention::gap(service, answers));
    found.extend(library::check(service, answers));
    found.extend(order::check(broker, service, answers.len()).await);
    if endpoints.contains(Endpoint::DeadList.name()) {
        found.push(dead_letters::check(broker, service).await);
    }
    if has_failed || !endpoints.contains(Endpoint::Outbox.name()) {
        return found;
    }
    let outbox = match control::ask_as::<outbox::Outbox>(broker, service, &OutboxRequest {}).await {
        Ok(outbox) => checks::outbox(&outbox),
        Err(error) => {
            let remedy = "look in its log, and at its database";
            Check::failed(Finding::OutboxUnknown, format!("outbox of {service}"), error.to_string(), remedy)
        }
    };
    found.push(outbox);
    if endpoints.contains(Endpoint::SubscriberList.name()) {
        found.extend(omissions::check(broker, service).await);
    }
    if probe {
        found.push(route::probe(broker, service).await);
    }
    found
}
