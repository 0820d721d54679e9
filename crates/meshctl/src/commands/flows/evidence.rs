//! Queries the services about their deliveries in a set of flows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::broker::{Broker, RequestError};
use client::{STREAM, control, services};
use flows::{BlockedDelivery, Delivered, Silence, Survey, TimelineEvent, display_name, is_dead_letter};
use futures_util::future::join_all;
use protocol::explain::{ExplainReply, ExplainRequest, FAILED_AFTER_CLAIM};
use sagamesh::patience;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::Serialize;
use uuid::Uuid;

use super::unhandled::{FailedDelivery, RedrivenDelivery};

/// The maximum number of events in one request. The errors of their deliveries have to fit into one reply.
const REQUEST_EVENTS_MAX: usize = 200;

/// How long a finished flow waits for a service that owes it nothing.
const DELIVERIES_WITHIN: Duration = Duration::from_secs(2);

/// The failed and the blocked deliveries of one flow, whether or not it waits for them.
#[derive(Debug, Default, Serialize)]
pub(super) struct Deliveries {
    /// Its dead letters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) failed: Vec<FailedDelivery>,
    /// Those that are parked behind an earlier one of their key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) blocked: Vec<BlockedDelivery>,
    /// Those that an operator has redriven.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) redrives: Vec<RedrivenDelivery>,
    /// Those that count as handled although their program failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
    /// The consumers that did not answer.
    pub(super) uncounted: BTreeSet<String>,
}

/// Asks the consumers of these events about them.
pub(super) async fn deliveries<'a>(
    broker: &Broker,
    events: impl IntoIterator<Item = &'a TimelineEvent>,
    services: &[ServiceEntry],
) -> Deliveries {
    let events: Vec<&TimelineEvent> = events.into_iter().collect();
    let answers = services.iter().map(|ServiceEntry { service, reactions, .. }| {
        let consumed = events.iter().filter(|event| reactions.iter().any(|it| it.on == event.qualified_name()));
        let consumed: Vec<Uuid> = consumed.map(|event| event.occurrence_id).collect();
        let request = |events: &[Uuid]| ExplainRequest { events: events.to_vec(), keys: Vec::new() };
        let requests = consumed.chunks(REQUEST_EVENTS_MAX).map(request).collect();
        ask(broker, service, requests, patience::limit(DELIVERIES_WITHIN))
    });
    let events: BTreeMap<Uuid, &TimelineEvent> = events.iter().map(|it| (it.occurrence_id, *it)).collect();
    let mut found = Deliveries::default();
    for (entry, replies) in services.iter().zip(join_all(answers).await) {
        for (_, reply) in replies {
            match reply {
                Ok(reply) => found.add(&entry.service, reply, &events),
                Err(_) => found.uncounted.extend([entry.service.clone()]),
            }
        }
    }
    found
}

impl Deliveries {
    fn add(&mut self, service: &str, reply: ExplainReply, events: &BTreeMap<Uuid, &TimelineEvent>) {
        self.blocked.extend(reply.blocked.into_iter().map(|blocked| BlockedDelivery::new(service, blocked)));
        self.redrives.extend(reply.redrives.into_iter().filter_map(|redrive| {
            let event = events.get(&redrive.event_id)?.qualified_name().to_owned();
            Some(RedrivenDelivery { service: service.to_owned(), event, redrive })
        }));
        for Delivered { event_id, subscriber, state, reason, error, .. } in reply.deliveries {
            let Some(event) = events.get(&event_id) else { continue };
            let reason = reason.unwrap_or_default();
            if reason == FAILED_AFTER_CLAIM {
                self.warnings.push(format!(
                    "{service}/{subscriber} failed on {} after its claim was committed, so its work may be incomplete; \
                     the sidecar's log has the error, under {event_id}",
                    display_name(event.qualified_name())
                ));
            } else if is_dead_letter(&state, &reason) {
                self.failed.push(FailedDelivery {
                    service: service.to_owned(),
                    id: None,
                    subscriber,
                    event: event.qualified_name().to_owned(),
                    event_id,
                    key: event.key.clone(),
                    reason,
                    error: error.unwrap_or_default(),
                });
            }
        }
    }
}

/// Sends a survey's requests, and adds the replies to it. `timeout` applies to each request.
pub(crate) async fn ask_all(broker: &Broker, survey: &mut Survey<'_>, timeout: Duration) {
    ask_all_but(broker, survey, timeout, &BTreeSet::new()).await;
}

/// Like [`ask_all`], where the services `down` are known not to answer.
pub(super) async fn ask_all_but(broker: &Broker, survey: &mut Survey<'_>, timeout: Duration, down: &BTreeSet<String>) {
    let mut answers = Vec::new();
    for (service, requests) in survey.requests() {
        if down.contains(&service) {
            survey.add(&service, &ExplainRequest::default(), Err(Silence::NobodyListens));
        } else {
            answers.push(async move { (ask(broker, &service, requests, timeout).await, service) });
        }
    }
    for (replies, service) in join_all(answers).await {
        for (request, reply) in replies {
            survey.add(&service, &request, reply);
        }
    }
}

/// Sends the requests one after the other, until one fails.
async fn ask(
    broker: &Broker,
    service: &str,
    requests: Vec<ExplainRequest>,
    timeout: Duration,
) -> Vec<(ExplainRequest, Result<ExplainReply, Silence>)> {
    let mut replies = Vec::new();
    for request in requests {
        let reply = match tokio::time::timeout(timeout, control::ask(broker, service, &request)).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(RequestError::NobodyListens(_))) if has_no_control_endpoints(broker, service).await => Err(
                Silence::Unanswered("according to its consumer's metadata, it answers no control requests".to_owned()),
            ),
            Ok(Err(error)) => Err(silence(&error)),
            Err(_) => Err(Silence::Unanswered("it has not answered in time".to_owned())),
        };
        let has_failed = reply.is_err();
        replies.push((request, reply));
        if has_failed {
            break;
        }
    }
    replies
}

/// Whether a service answers no control requests by design, as may be the case for one in another language.
async fn has_no_control_endpoints(broker: &Broker, service: &str) -> bool {
    broker.consumer_info(STREAM, service).await.is_ok_and(|info| !services::should_answer(&info.config["metadata"]))
}

/// Only the server can tell that no process is connected. After any other failure the service may be running.
fn silence(error: &RequestError) -> Silence {
    match error {
        RequestError::NobodyListens(_) => Silence::NobodyListens,
        other => Silence::Unanswered(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_is_slow_or_fails_is_not_taken_for_absent() {
        let subject = || "mesh.ctl.orders.explain".to_owned();
        assert_eq!(silence(&RequestError::NobodyListens(subject())), Silence::NobodyListens);
        for (error, words) in [
            (
                RequestError::NoAnswer { subject: subject(), why: "timed out".to_owned() },
                "no answer on mesh.ctl.orders.explain: timed out",
            ),
            (
                RequestError::Api { code: 500, description: "the database is unavailable".to_owned() },
                "the database is unavailable (500)",
            ),
            (RequestError::Refused("permissions violation".to_owned()), "the server refused it: permissions violation"),
        ] {
            assert_eq!(silence(&error), Silence::Unanswered(words.to_owned()));
        }
    }
}
