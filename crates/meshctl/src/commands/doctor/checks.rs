//! Evaluates the observations of `doctor`. Does no I/O.

use std::time::Duration;

use cli_base::output::seconds;
use client::broker::RequestError;
use client::jetstream::{ConsumerInfo, Peer, StreamInfo};
use deploy::{Action, Plan, Verdict};
pub(super) use protocol::status::Report as Status;
use serde_json::Value;

use super::{Check, Finding};
use crate::commands::outbox::Outbox;

/// 2.14 has the features that the mesh uses: atomic batches with deduplication, and consumer reset. Its earlier patches can lose
/// events at a power cut (nats-server#8475), and refuse them after a restart with half of the disk free (nats-server#8322).
const OLDEST_SERVER: (u64, u64, u64) = (2, 14, 6);
/// Older servers sync every message of an atomic batch, so batches do not speed up the relay.
const RECOMMENDED_SERVER: (u64, u64, u64) = (2, 15, 0);
/// An event that is unpublished for longer than this is stuck, not a transient backlog.
const STALE_SECONDS: f64 = 30.0;

/// The hint for a silent service: a process that refuses to start cannot be queried, but prints the reason to standard error.
const ENDED: &str = "if it exits at once, look up the message on its standard error in docs/errors.md";
/// The remedy for a replica's failed health check, whose detail is an error message.
const NAMED: &str = "fix the reported problem; see docs/errors.md";

pub(super) fn version(version: &str) -> Check {
    let mut numbers = version.split(['.', '-']).map_while(|number| number.parse::<u64>().ok());
    let mut next = || numbers.next().unwrap_or_default();
    let found = (next(), next(), next());
    let detail = format!("nats-server {version}");
    if found >= RECOMMENDED_SERVER {
        return Check::ok("server version", detail);
    }
    if found >= OLDEST_SERVER {
        let (major, minor, _) = RECOMMENDED_SERVER;
        return Check::ok(
            "server version",
            format!("{detail}; {major}.{minor} is recommended: it syncs batches far less often"),
        );
    }
    let (major, minor, patch) = OLDEST_SERVER;
    Check::failed(
        Finding::ServerTooOld,
        "server version",
        detail,
        format!("upgrade nats-server to {major}.{minor}.{patch} or newer"),
    )
}

/// Checks the disk sync setting in the monitoring endpoint's `/varz`.
pub(super) fn sync(varz: &Value) -> Check {
    let always = varz["jetstream"]["config"]["sync_always"] == true;
    if always {
        return Check::ok("disk sync", "every acknowledged event is on disk");
    }
    Check::warning(
        Finding::SyncLazy,
        "disk sync",
        "the server acknowledges events before they are on disk",
        "set `jetstream { sync_interval: always }`: a power failure may lose what was acknowledged since the last sync",
    )
}

/// Classifies a failed stream info request. Returns `None` if JetStream is available, and the stream is missing or the operator
/// lacks access.
pub(super) fn jetstream(error: &RequestError) -> Option<Check> {
    if error.is_not_found() || error.is_refused() {
        return None;
    }
    if error.is_not_enabled() {
        let remedy = "turn it on: `jetstream {}` in the server's configuration";
        return Some(Check::failed(Finding::JetstreamOff, "JetStream", error.to_string(), remedy));
    }
    Some(jetstream_unavailable(error.to_string()))
}

/// The failed check for JetStream being fully or partly unavailable.
pub(super) fn jetstream_unavailable(detail: String) -> Check {
    let remedy =
        "start the nats-servers that are down, one after the other: of three, two have to run and reach each other";
    Check::failed(Finding::JetstreamAway, "JetStream", detail, remedy)
}

/// Checks a stream's replicas as reported by its leader. Returns `None` if the stream is not replicated.
pub(super) fn copies(stream: &str, info: &StreamInfo) -> Option<Check> {
    let others = Some(&info.cluster.replicas).filter(|others| !others.is_empty())?;
    let name = format!("copies of {stream}");
    let behind: Vec<String> = others.iter().filter_map(behind).collect();
    if behind.is_empty() {
        return Some(Check::ok(name, format!("all {} agree", others.len() + 1)));
    }
    let remedy = "start the nats-servers that are named, or look in their logs why they do not catch up";
    Some(Check::warning(Finding::CopyBehind, name, behind.join("; "), remedy))
}

/// Describes a stream replica's problem, if it has one.
fn behind(Peer { name: server, current, offline, lag }: &Peer) -> Option<String> {
    match (offline, current) {
        (true, _) => Some(format!("{server} is offline, {lag} operations behind")),
        (false, true) => None,
        // The replica was up to date when it stopped responding.
        (false, false) if *lag == 0 => Some(format!("{server} is not responding")),
        (false, false) => Some(format!("{server} is {lag} operations behind")),
    }
}

/// Checks the server's streams, buckets and consumers against `nats/`, then reports undeclared consumers.
pub(super) fn declared(plan: &Plan) -> Vec<Check> {
    let mut checks: Vec<Check> = plan
        .assets
        .iter()
        .map(|asset| {
            let name = format!("{} {}", asset.kind, asset.name);
            match asset.action {
                Action::None => match asset.changes.first().map(|change| (&change.field, &change.verdict)) {
                    // The consumer is paused, or a declared value predates the rule that rejects it.
                    Some((field, Verdict::Note { text })) => {
                        let remedy = "look with `meshctl streams plan`";
                        Check::warning(Finding::AssetDrifted, name, format!("{field}: {text}"), remedy)
                    }
                    _ => Check::ok(name, "as declared"),
                },
                Action::Create => Check::failed(Finding::AssetMissing, name, "missing", "run `meshctl streams apply`"),
                Action::Update if asset.only_adopts() => {
                    let detail = "does not declare its subscribers yet, or does not deliver every major version";
                    Check::warning(Finding::AssetDrifted, name, detail, "run `meshctl streams apply`")
                }
                Action::Update => {
                    let fields: Vec<&str> = asset.changes.iter().map(|change| change.field.as_str()).collect();
                    let detail = format!("differs from nats/ in {}", fields.join(", "));
                    Check::failed(
                        Finding::AssetDrifted,
                        name,
                        detail,
                        "look with `meshctl streams diff`, then `meshctl streams apply`",
                    )
                }
            }
        })
        .collect();
    checks.extend(plan.unknown_consumers.iter().map(|name| {
        let remedy = "declare it in nats/consumers/, or delete it if its position is not needed";
        Check::warning(Finding::ConsumerUndeclared, format!("consumer {name}"), "not declared in nats/", remedy)
    }));
    checks
}

/// Checks that a consumer is being pulled, from samples taken over a few seconds.
pub(super) fn pulling(service: &str, seen: &[ConsumerInfo], max_ack_pending: Option<u64>) -> Check {
    let name = format!("delivery to {service}");
    let Some(last) = seen.last() else {
        let detail = "its consumer's state cannot be read";
        return Check::skipped(Finding::DeliveryUnseen, name, detail).with_remedy("run `meshctl streams apply`");
    };
    let ConsumerInfo { num_pending, num_ack_pending, num_redelivered, .. } = last;
    let detail =
        format!("{num_pending} events wait, {num_ack_pending} are in flight, {num_redelivered} were redelivered");
    // A pull request ends when it is filled, so a busy service sometimes has none waiting.
    let asked = seen.iter().any(|info| info.num_waiting > 0);
    let moving = seen.iter().any(|info| info.num_pending != last.num_pending);
    if !asked && !moving {
        let remedy = format!("start {service}, or look in its log why it does not pull");
        return Check::failed(Finding::NobodyPulls, name, format!("no replica pulls events; {detail}"), remedy);
    }
    if max_ack_pending.is_some_and(|max| seen.iter().all(|info| info.num_ack_pending >= max)) {
        let remedy = format!(
            "{service} has its maximum of messages in flight and acknowledges none: look in its log, and at its database"
        );
        return Check::failed(Finding::NothingSettled, name, detail, remedy);
    }
    Check::ok(name, detail)
}

/// Checks the status replies of a service's replicas.
pub(super) fn replicas(service: &str, answers: &[Status]) -> Check {
    let name = format!("service {service}");
    let faults: Vec<String> = answers
        .iter()
        .flat_map(|answer| answer.checks.iter().filter(|check| !check.ok))
        .map(|check| format!("{}: {}", check.name, check.detail.as_deref().unwrap_or("does not hold")))
        .collect();
    let ready = answers.iter().filter(|answer| answer.ready).count();
    let detail = format!("{ready} of {} replicas are ready", answers.len());
    if answers.is_empty() {
        let remedy =
            format!("start {service}; {ENDED}. If it is gone for good, run `meshctl retire service {service}`");
        return Check::failed(Finding::ServiceSilent, name, "no replica answers", remedy);
    }
    if ready < answers.len() {
        let faults = if faults.is_empty() { "they are draining".to_owned() } else { faults.join("; ") };
        let detail = format!("{detail}; {faults}");
        return Check::failed(Finding::ReplicasNotReady, name, detail, NAMED);
    }
    if faults.is_empty() {
        return Check::ok(name, detail);
    }
    let detail = format!("{detail}; {}", faults.join("; "));
    Check::warning(Finding::ReplicasTroubled, name, detail, NAMED)
}

pub(super) fn outbox(outbox: &Outbox) -> Check {
    let name = format!("outbox of {}", outbox.service);
    let detail = format!("{} events wait, {} failed", outbox.pending, outbox.failed);
    let look = format!("look with `meshctl outbox status {}`", outbox.service);
    if outbox.failed > 0 {
        return Check::failed(Finding::OutboxGaveUp, name, detail, look);
    }
    if outbox.pending > 0 && outbox.oldest_pending_seconds > STALE_SECONDS {
        let detail = format!("{detail}; the oldest for {}", seconds(outbox.oldest_pending_seconds));
        return Check::failed(Finding::OutboxStale, name, detail, look);
    }
    Check::ok(name, detail)
}

/// Reports how long a probe event took from the outbox to a reader, or why it did not arrive.
pub(super) fn route(service: &str, arrival: Result<Duration, String>) -> Check {
    let name = format!("route from {service}");
    match arrival {
        Ok(took) => Check::ok(name, format!("an event went from the outbox to a reader in {} ms", took.as_millis())),
        Err(why) => {
            let remedy = format!("run `meshctl outbox status {service}` to see what blocks its events");
            Check::failed(Finding::RouteBroken, name, why, remedy)
        }
    }
}
