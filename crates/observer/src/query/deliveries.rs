//! Asks the services about the deliveries of the events on a flow's page.

use std::time::Duration;

use flows::{BlockedDelivery, Delivered, TimelineEvent};
use futures_util::future::{join_all, try_join_all};
use protocol::dead::{Filter, ListRequest, StateFilter};
use protocol::explain::{ExplainReply, ExplainRequest, Redrive};
use protocol::history::Subject;
use sagamesh_contracts::catalogue::ServiceEntry;
use uuid::Uuid;

use super::history::{masked_act, of_discarded, of_redrive};
use super::mask::Mask;
use crate::error::Error;
use crate::state::{Model, Observer};
use crate::view::LetterAct;

/// The events that one request asks a service about.
const ASKED_MAX: usize = 200;
/// The discarded deliveries of one service that are looked up.
const DISCARDS_MAX: usize = 20;

/// The reports of the running services, unmasked.
#[derive(Default)]
pub(super) struct Deliveries {
    /// Each with its service.
    pub(super) states: Vec<(String, Delivered)>,
    pub(super) blocked: Vec<BlockedDelivery>,
    /// The redrives and discards, oldest first.
    pub(super) acts: Vec<LetterAct>,
    /// The services whose acts are only remembered.
    pub(super) unanswered: Vec<String>,
}

impl Observer {
    /// `timeout` applies to each request.
    pub(super) async fn deliveries(
        &self,
        flow_id: Uuid,
        shown: &[&TimelineEvent],
        model: &Model,
        timeout: Duration,
    ) -> Deliveries {
        let services = model.declarations.services.iter();
        let asked = Vec::from_iter(services.map(|entry| self.deliveries_of(entry, flow_id, shown, timeout)));
        let mut all = Deliveries::default();
        for own in join_all(asked).await {
            all.states.extend(own.states);
            all.blocked.extend(own.blocked);
            all.acts.extend(own.acts);
            all.unanswered.extend(own.unanswered);
        }
        all.acts.sort_by_key(|act| act.at);
        all
    }

    async fn deliveries_of(
        &self,
        entry: &ServiceEntry,
        flow_id: Uuid,
        shown: &[&TimelineEvent],
        timeout: Duration,
    ) -> Deliveries {
        let service = entry.service.as_str();
        let consumed = shown.iter().filter(|event| entry.reactions.iter().any(|it| it.on == event.qualified_name()));
        let events: Vec<Uuid> = consumed.map(|event| event.occurrence_id).collect();
        let mut own = Deliveries::default();
        if events.is_empty() {
            return own;
        }
        let mut acts = None;
        if let Some(replies) = self.explain_all(service, &events, timeout).await {
            for reply in replies {
                own.add(service, reply);
            }
            acts = tokio::time::timeout(timeout, self.acts(service, events, &own)).await.ok().and_then(Result::ok);
        }
        if let Some(acts) = acts {
            self.remembered.set(flow_id, service, &acts);
            own.acts = acts;
        } else {
            own.acts = self.remembered.get(flow_id, service);
            own.unanswered.push(service.to_owned());
        }
        own
    }

    async fn explain_all(&self, service: &str, events: &[Uuid], timeout: Duration) -> Option<Vec<ExplainReply>> {
        if self.heartbeats.is_down(service) {
            return None;
        }
        let mut replies = Vec::new();
        for some in events.chunks(ASKED_MAX) {
            let request = ExplainRequest { events: some.to_vec(), keys: Vec::new() };
            let reply = self.ask(service, &request);
            replies.push(tokio::time::timeout(timeout, reply).await.ok()?.ok()?);
        }
        Some(replies)
    }

    /// Completes what `explain` has said. It names no dead letter and no discard, and without a database no redrive.
    async fn acts(&self, service: &str, events: Vec<Uuid>, explained: &Deliveries) -> Result<Vec<LetterAct>, Error> {
        let mut acts = explained.acts.clone();
        if !acts.is_empty() || self.heartbeats.lacks_database(service) {
            acts = self.history(service, Subject::Events(events)).await?;
            // A delivery that only followed a dead letter has no failed attempt.
            acts.retain(|act| ["redriven", "failed"].contains(&&*act.outcome) && act.failed_attempts != Some(0));
        }
        let discarded = explained.states.iter().filter(|(_, delivery)| delivery.state == "discarded");
        let asked =
            Vec::from_iter(discarded.take(DISCARDS_MAX).map(|(_, delivery)| self.discard_of(service, delivery)));
        acts.extend(try_join_all(asked).await?.into_iter().flatten());
        Ok(acts)
    }

    async fn discard_of(&self, service: &str, delivery: &Delivered) -> Result<Option<LetterAct>, Error> {
        let filter = Filter {
            state: Some(StateFilter::Discarded),
            event_id: Some(delivery.event_id),
            subscriber: Some(delivery.subscriber.clone()),
            ..Filter::default()
        };
        let mut page = self.ask(service, &ListRequest { filter, ..ListRequest::default() }).await?;
        Ok(page.letters.pop().and_then(|letter| of_discarded(service, letter)))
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
        self.acts.extend(redrives.into_iter().map(|redrive| of_redrive(service, redrive)));
    }
}

/// The discards and the redrives, each with the id that the timeline has for its event.
pub(super) fn shown_acts(
    acts: Vec<LetterAct>,
    events: &[TimelineEvent],
    mask: &Mask,
) -> (Vec<LetterAct>, Vec<LetterAct>) {
    let shown = |act: LetterAct| {
        let event_id = events.iter().find(|event| event.occurrence_id == act.event_id)?.id;
        Some(LetterAct { event_id, ..masked_act(act, mask) })
    };
    acts.into_iter().filter_map(shown).partition(|act| act.outcome == "discarded")
}
