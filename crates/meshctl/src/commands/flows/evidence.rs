//! Queries the services about their deliveries in a set of flows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::control::explain::{ExplainReply, Explained, FAILED_AFTER_CLAIM};
use contracts::catalogue::ServiceEntry;
use flows::{
    BlockedDelivery, Blockers, Evidence, Heartbeat, Scheduled, Timeline, TimelineEvent, display_name, is_dead_letter,
    questions,
};
pub use flows::{Delivered, Evidence as Sight, Unpublished};
use futures_util::future::join_all;
use serde::Serialize;
use serde_json::json;
use uuid::Uuid;

use super::unhandled::FailedDelivery;
use crate::client::broker::{ANSWER_WITHIN, Broker, RequestError};
use crate::client::{STREAM, control, heartbeat, services};

/// The maximum number of events, and of keys, in one request: half of a service's limit.
const REQUEST_ITEMS_MAX: usize = 200;

/// How long a finished flow waits for a service that owes it nothing.
const DELIVERIES_WITHIN: Duration = Duration::from_secs(2);

/// Asks a flow's services for the events that they have scheduled in it. Services that do not answer are skipped.
pub(super) async fn scheduled(broker: &Broker, timeline: &Timeline, services: &[ServiceEntry]) -> Vec<Scheduled> {
    let question = json!({ "keys": [timeline.flow_id] });
    let asked = services.iter().filter(|entry| timeline.may_have_scheduled(entry));
    let answers = join_all(asked.map(|entry| control::ask_for(broker, &entry.service, "explain", &question))).await;
    answers.into_iter().flatten().flat_map(|answer: Explained| answer.scheduled).collect()
}

/// The services' replies about some flows.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    pub(crate) by_service: BTreeMap<String, Evidence>,
    pub(crate) blockers: Blockers,
}

/// The failed and the blocked deliveries of one flow, whether or not a step waits for them.
#[derive(Debug, Default, Serialize)]
pub(super) struct Deliveries {
    /// Its dead letters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) failed: Vec<FailedDelivery>,
    /// Those that are parked behind an earlier one of their key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) blocked: Vec<BlockedDelivery>,
    /// Those that count as handled although their program failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
    /// The consumers that did not answer.
    pub(super) uncounted: BTreeSet<String>,
}

/// Asks a flow's consumers about all its events.
pub(super) async fn deliveries(broker: &Broker, timeline: &Timeline, services: &[ServiceEntry]) -> Deliveries {
    let answers = services.iter().map(async |ServiceEntry { service, reactions, .. }| {
        let consumed = timeline.facts.iter().filter(|event| reactions.iter().any(|it| it.on == event.qualified_name()));
        let (events, mut evidence) = (Vec::from_iter(consumed.map(|event| event.occurrence_id)), Evidence::default());
        let mut blocked = Vec::new();
        let asked = ask(broker, service, (&events, &[]), DELIVERIES_WITHIN, (&mut evidence, &mut blocked)).await;
        (service.clone(), asked.is_ok(), evidence.deliveries, blocked)
    });
    let events: BTreeMap<Uuid, &TimelineEvent> = timeline.facts.iter().map(|it| (it.occurrence_id, it)).collect();
    let mut found = Deliveries::default();
    for (service, is_complete, deliveries, blocked) in join_all(answers.collect::<Vec<_>>()).await {
        found.blocked.extend(blocked);
        for Delivered { event_id, subscriber, state, reason, error, .. } in deliveries {
            let (Some(event), reason) = (events.get(&event_id), reason.unwrap_or_default()) else { continue };
            if reason == FAILED_AFTER_CLAIM {
                found.warnings.push(format!(
                    "{service}/{subscriber} failed on {} after its claim was committed, so its work may be incomplete; \
                     the sidecar's log has the error, under {event_id}",
                    display_name(event.qualified_name())
                ));
            } else if is_dead_letter(&state, &reason) {
                let (service, key, event) = (service.clone(), event.key.clone(), event.qualified_name().to_owned());
                let error = error.unwrap_or_default();
                found.failed.push(FailedDelivery { service, subscriber, event, event_id, key, reason, error });
            }
        }
        found.uncounted.extend((!is_complete).then_some(service));
    }
    found
}

/// Listens for heartbeats, then queries the services on which the open steps of these flows depend.
///
/// # Errors
/// When subscribing to heartbeats fails. A service that does not answer is recorded in its evidence instead.
pub async fn gather(
    broker: &Broker,
    timelines: &[Timeline],
    services: &[ServiceEntry],
) -> anyhow::Result<BTreeMap<String, Evidence>> {
    Ok(replies(broker, timelines, services).await?.by_service)
}

/// Like [`gather`], with the blockers.
pub(super) async fn replies(
    broker: &Broker,
    timelines: &[Timeline],
    services: &[ServiceEntry],
) -> anyhow::Result<Replies> {
    if timelines.iter().all(|timeline| timeline.expected.is_empty()) {
        return Ok(Replies::default());
    }
    Ok(gather_with(broker, timelines, services, &heartbeat::heartbeats(broker).await?, ANSWER_WITHIN).await)
}

/// Like [`replies`], for a caller that already has the heartbeats. `timeout` applies to each request.
pub(crate) async fn gather_with(
    broker: &Broker,
    timelines: &[Timeline],
    services: &[ServiceEntry],
    heartbeats: &BTreeMap<String, Vec<Heartbeat>>,
    timeout: Duration,
) -> Replies {
    let answers = questions(timelines, services).into_iter().map(|(service, (events, keys))| async move {
        let mut evidence = Evidence::of_heartbeats(heartbeats.get(&service).map_or(&[], Vec::as_slice));
        let mut blocked = Vec::new();
        if let Err(error) = ask(broker, &service, (&events, &keys), timeout, (&mut evidence, &mut blocked)).await {
            note_failure(&mut evidence, &error);
        }
        if !evidence.alive && has_no_control_endpoints(broker, &service).await {
            evidence.unasked = Some("according to its consumer's metadata, it answers no control requests".to_owned());
        }
        ((service, evidence), blocked)
    });
    let (by_service, blocked): (BTreeMap<_, _>, Vec<Vec<_>>) = join_all(answers).await.into_iter().unzip();
    Replies { by_service, blockers: Blockers::new(blocked.iter().flatten()) }
}

/// Whether a service answers no control requests by design, as may be the case for one in another language.
async fn has_no_control_endpoints(broker: &Broker, service: &str) -> bool {
    broker.consumer_info(STREAM, service).await.is_ok_and(|info| !services::should_answer(&info.config["metadata"]))
}

async fn ask(
    broker: &Broker,
    service: &str,
    (events, keys): (&[Uuid], &[String]),
    timeout: Duration,
    (evidence, all_blocked): (&mut Evidence, &mut Vec<BlockedDelivery>),
) -> Result<(), RequestError> {
    let (mut events, mut keys) = (events.chunks(REQUEST_ITEMS_MAX), keys.chunks(REQUEST_ITEMS_MAX));
    let late =
        |_| RequestError::NoAnswer { subject: control::subject(service, "explain"), why: "timed out".to_owned() };
    loop {
        let (some_events, some_keys) = (events.next(), keys.next());
        if some_events.is_none() && some_keys.is_none() {
            return Ok(());
        }
        let question = json!({ "events": some_events.unwrap_or_default(), "keys": some_keys.unwrap_or_default() });
        let answer = tokio::time::timeout(timeout, control::ask_for(broker, service, "explain", &question));
        let ExplainReply { explained, blocked } = answer.await.map_err(late)??;
        let Explained { deliveries, unpublished, scheduled } = explained;
        all_blocked.extend(blocked.into_iter().map(|blocked| BlockedDelivery::new(service, blocked)));
        evidence.deliveries.extend(deliveries);
        scheduled.iter().for_each(|event| event.explain(&mut evidence.deliveries));
        evidence.unpublished.extend(unpublished.into_iter().map(Unpublished::from));
        (evidence.alive, evidence.explained) = (true, true);
    }
}

/// Records a failed request. Earlier answers stay valid, but the evidence is no longer complete.
fn note_failure(evidence: &mut Evidence, error: &RequestError) {
    // The service is running, but its database is unavailable or its build replies in another format.
    evidence.alive |= matches!(error, RequestError::Api { .. } | RequestError::Unreadable { .. });
    evidence.explained = false;
    // A service that also sends no heartbeat is down, which is a sufficient cause.
    let is_down = !evidence.alive && !matches!(error, RequestError::Refused(_));
    evidence.unasked = (!is_down).then(|| error.to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_request_marks_the_evidence_incomplete() {
        let after = |alive: bool, error: RequestError| {
            let mut evidence = Sight { alive, explained: alive, ..Sight::default() };
            note_failure(&mut evidence, &error);
            assert!(!evidence.explained);
            (evidence.alive, evidence.unasked)
        };
        let nobody = || RequestError::NobodyListens("mesh.ctl.orders.explain".to_owned());
        assert_eq!(after(false, nobody()), (false, None));
        assert_eq!(after(true, nobody()), (true, Some("nobody answers on mesh.ctl.orders.explain".to_owned())));
        let api = RequestError::Api { code: 500, description: "the database is unavailable".to_owned() };
        assert_eq!(after(false, api), (true, Some("the database is unavailable (500)".to_owned())));
        let subject = "mesh.ctl.orders.explain".to_owned();
        let newer = RequestError::Unreadable { subject, why: "missing field `deliveries`".to_owned() };
        assert!(after(false, newer).0, "it has answered");
        let refused = RequestError::Refused("permissions violation".to_owned());
        assert_eq!(after(false, refused), (false, Some("the server refused it: permissions violation".to_owned())));
    }
}
