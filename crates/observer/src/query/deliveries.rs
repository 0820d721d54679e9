//! Asks the services about the deliveries of the events on a flow's page.

use std::time::Duration;

use control::endpoint::Endpoint;
use control::explain::{ExplainReply, Redrive};
use flows::{BlockedDelivery, Delivered, TimelineEvent};
use futures_util::future::join_all;
use serde_json::json;
use uuid::Uuid;

use super::mask::Mask;
use crate::access::Caller;
use crate::state::{Model, Observer};
use crate::view::{self, Time};

/// The events that one request asks a service about.
const ASKED_MAX: usize = 200;

/// The reports of the running services, unmasked. Each entry has its service.
#[derive(Default)]
pub(super) struct Deliveries {
    pub(super) states: Vec<(String, Delivered)>,
    pub(super) blocked: Vec<BlockedDelivery>,
    pub(super) redrives: Vec<(String, Redrive)>,
}

impl Observer {
    /// `timeout` applies to each request.
    pub(super) async fn deliveries(&self, shown: &[&TimelineEvent], model: &Model, timeout: Duration) -> Deliveries {
        let mut answers = Vec::new();
        for entry in self.answering(model) {
            let consumed =
                shown.iter().filter(|event| entry.reactions.iter().any(|it| it.on == event.qualified_name()));
            let events: Vec<Uuid> = consumed.map(|event| event.occurrence_id).collect();
            answers.push(async move { (&entry.service, self.explain_all(&entry.service, &events, timeout).await) });
        }
        let mut all = Deliveries::default();
        for (service, replies) in join_all(answers).await {
            replies.into_iter().flatten().for_each(|reply| all.add(service, reply));
        }
        all.redrives.sort_by_key(|(_, redrive)| redrive.at);
        all
    }

    async fn explain_all(&self, service: &str, events: &[Uuid], timeout: Duration) -> Option<Vec<ExplainReply>> {
        let mut replies = Vec::new();
        for some in events.chunks(ASKED_MAX) {
            let request = json!({ "events": some });
            let reply = self.ask(service, Endpoint::Explain.name(), &request);
            replies.push(tokio::time::timeout(timeout, reply).await.ok()?.ok()?);
        }
        Some(replies)
    }
}

impl Deliveries {
    fn add(&mut self, service: &str, reply: ExplainReply) {
        let ExplainReply { deliveries, blocked, redrives, .. } = reply;
        for mut delivery in deliveries {
            // A handled delivery has forgotten its failed attempts, but its redrive has not.
            let is_of_it = |it: &&Redrive| it.event_id == delivery.event_id && it.subscriber == delivery.subscriber;
            let before_redrive = redrives.iter().rfind(is_of_it).and_then(|redrive| redrive.attempts);
            delivery.attempts = delivery.attempts.or(before_redrive);
            self.states.push((service.to_owned(), delivery));
        }
        self.blocked.extend(blocked.into_iter().map(|blocked| BlockedDelivery::new(service, blocked)));
        self.redrives.extend(redrives.into_iter().map(|redrive| (service.to_owned(), redrive)));
    }
}

pub(super) fn shown_redrives(
    redrives: Vec<(String, Redrive)>,
    events: &[TimelineEvent],
    caller: &Caller,
    mask: &Mask,
) -> Vec<view::Redrive> {
    let shown = |(service, redrive): (String, Redrive)| {
        Some(view::Redrive {
            service,
            event_id: events.iter().find(|event| event.occurrence_id == redrive.event_id)?.id,
            subscriber: redrive.subscriber,
            failed_attempts: redrive.attempts.map(i32::unsigned_abs),
            error: redrive.error.map(|error| mask.text(&error)),
            outcome: redrive.outcome,
            at: Time(redrive.at),
            who: caller.is_operator().then_some(redrive.who),
            reason: caller.is_operator().then_some(redrive.because),
        })
    };
    redrives.into_iter().filter_map(shown).collect()
}
