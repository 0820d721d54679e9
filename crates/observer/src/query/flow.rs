//! One flow: its timeline, why it has not finished, and its capture.

use std::collections::HashMap;
use std::time::Duration;

use envelope::Timestamp;
use flows::acts::Recorded;
use flows::{Delivered, Timeline, TimelineEvent, Waits, display_name};
use protocol::act::Record;
use protocol::saga::SagaState;
use uuid::Uuid;

use super::deliveries::{Deliveries, shown_acts};
use super::list::{not_found, row};
use super::mask::{Mask, without_key};
use super::paging::Paging;
use super::parts::{blocked_delivery, expected_step, masked, step_parts};
use super::{sagas, waits};
use crate::access::Caller;
use crate::clock;
use crate::error::Error;
use crate::state::{Model, Observer};
use crate::store::{Derived, Explanation, FlowRecord, MessagePage, Row};
use crate::view::{
    self, Delivery, Event, ExpectedStep, FailedDelivery, Freshness, LetterAct, RecordedAct, Time, TimelinePage,
};

/// How long a page waits for a service.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a capture waits for NATS.
const OUTAGE_SECONDS: u32 = 3;
/// For people, a flow of up to this many events is one page, so that its like events fold into whole counts.
const UNPAGED_MAX: u64 = 500;
/// The messages on a page of a longer one, unless the address has a `limit`.
const PAGE_FOR_PEOPLE: u32 = 100;

/// The data that is needed to present the events of one flow.
struct Context<'a> {
    /// The flow's kind and start.
    timeline: &'a Timeline,
    /// The page's events, and their causes on other pages.
    related: &'a [TimelineEvent],
    page: &'a MessagePage,
    model: &'a Model,
    mask: &'a Mask,
    deliveries: &'a [(String, Delivered)],
    version: Version,
}

/// The services' reports about one flow, unmasked.
struct Reports {
    waits: Waits,
    /// Each with its service.
    deliveries: Vec<(String, Delivered)>,
    blocked: Vec<view::BlockedDelivery>,
    letter_acts: Vec<LetterAct>,
    unanswered: Vec<String>,
    /// Each with its service.
    sagas: Vec<(String, SagaState)>,
    failed: Vec<FailedDelivery>,
    uncounted: Vec<String>,
}

/// The version of a dual-published event whose type, headers and body are shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    /// For programs, whose answer must not change when a publisher adds a version.
    Oldest,
    /// For people.
    Newest,
}

impl Observer {
    /// A flow with one page of its timeline. Its state, count and anomalies are those of the whole flow.
    ///
    /// # Errors
    /// When there is no such flow, the limit is out of range, or the database is unavailable.
    pub async fn timeline(&self, caller: &Caller, name: &str, paging: &Paging) -> Result<TimelinePage, Error> {
        self.timeline_in(Version::Oldest, caller, name, paging).await
    }

    pub(crate) async fn timeline_in(
        &self,
        version: Version,
        caller: &Caller,
        name: &str,
        paging: &Paging,
    ) -> Result<TimelinePage, Error> {
        let flow_id = self.flow_named(name).await?;
        let status = self.status();
        let model = self.model();
        let now = clock::now();
        let read_to = self.store.checkpoint().await?.stream_sequence;
        let flow = self.store.derived(&[flow_id], &model.kinds, now).await?.pop().ok_or_else(|| not_found(name))?;
        let mut page = self.page(&flow, paging, version).await?;
        let relations = self.relations(flow_id, &flow.timeline.name(), paging.elsewhere).await?;
        // The mask is built after the page is read, so that it knows every body on it and on the other pages.
        let mut mask = self.mask_of(caller, relations.flows().into_iter().chain([flow_id]).collect()).await?;
        let related = fold(&mut page, flow_id, &model, now);
        let shown = on_page(&related, &page);
        let Reports { waits, deliveries, blocked, letter_acts, unanswered, sagas, failed, uncounted } =
            self.reports(&flow.timeline, read_to, &related, &shown, &model).await?;
        // An error, also that in an anomaly, may quote a personal value of a saga's state.
        sagas.iter().for_each(|(_, saga)| mask.learn(saga.state.as_bytes()));
        let page = &page;
        let mask = &mask;
        let model = &*model;
        let deliveries = &*deliveries;
        let whys = waits.why();
        let record = record(&flow, &waits, &failed, model, now);
        let Derived { mut timeline, has_unmatched_parts, .. } = flow;
        let parts = timeline.parts().iter().map(|parts| step_parts(parts, &whys, mask)).collect();
        timeline.expect_scheduled(waits.scheduled.clone(), now);
        let context = Context { timeline: &timeline, related: &related, page, model, mask, deliveries, version };
        let events: Vec<Event> = shown.iter().map(|event| context.event(event)).collect();
        let expected: Vec<ExpectedStep> = timeline.expected.iter().map(expected_step).collect();
        let (discards, redrives) = shown_acts(letter_acts, &related, mask);
        Ok(TimelinePage {
            status,
            flow: row(record, mask, now),
            why: whys.into_iter().map(|found| waits::why(found, mask)).collect(),
            lanes: lanes(&events, &expected),
            events,
            expected,
            ended_with: timeline.ended_with.clone(),
            anomalies: timeline.anomalies.iter().map(|anomaly| mask.text(anomaly)).collect(),
            truncated: page.previous.or(page.next).is_some(),
            masked: mask.is_active(),
            verdict: waits.verdict.as_str().to_owned(),
            waits: waits::waits(&waits, mask),
            related: relations.shown(mask, model),
            acts: shown.iter().filter_map(|event| context.act(event)).collect(),
            parts,
            has_unmatched_parts,
            failed: failed.into_iter().map(|failed| masked(failed, mask)).collect(),
            blocked,
            redrives,
            discards,
            unanswered,
            uncounted,
            sagas: sagas.into_iter().map(|(service, state)| sagas::shown(service, state, mask)).collect(),
            previous_cursor: page.previous.map(|at| at.to_string()),
            next_cursor: page.next.map(|at| at.to_string()),
            last_cursor: page.last.map(|at| at.to_string()),
        })
    }

    /// Asks the services about a flow. `shown` are the page's events, and `related` also has their causes.
    async fn reports(
        &self,
        timeline: &Timeline,
        read_to: u64,
        related: &[TimelineEvent],
        shown: &[&TimelineEvent],
        model: &Model,
    ) -> Result<Reports, Error> {
        let (waits, Deliveries { states, blocked, acts, unanswered }, sagas, dead_letters) = tokio::join!(
            self.waits(std::slice::from_ref(timeline), read_to, model, ASK_TIMEOUT),
            self.deliveries(timeline.flow_id, shown, model, ASK_TIMEOUT),
            self.saga_states(related, model, ASK_TIMEOUT),
            self.failed(timeline, model, ASK_TIMEOUT)
        );
        let waits = waits?.swap_remove(0);
        let (failed, uncounted) = dead_letters?;
        let moved = self.store.moved(&Vec::from_iter(blocked.iter().map(|it| it.blocked.blocker.event_id))).await?;
        let blocked = blocked.into_iter().map(|delivery| blocked_delivery(delivery, &moved)).collect();
        Ok(Reports { waits, deliveries: states, blocked, letter_acts: acts, unanswered, sagas, failed, uncounted })
    }

    /// The flow's id, and a file for `meshctl replay`. Personal fields hold pseudonyms for every role.
    ///
    /// # Errors
    /// When there is no such flow, or the stream cannot be read or no longer has it.
    pub async fn capture(&self, name: &str) -> Result<(Uuid, Vec<u8>), Error> {
        let flow = self.store.flows(&[self.flow_named(name).await?]).await?.pop().ok_or_else(|| not_found(name))?;
        self.require_nats()?;
        let _permit = tokio::select! {
            permit = self.captures.acquire() => permit,
            error = self.outage() => return Err(error),
        };
        // A key is found faster in the stream than an id is, but it may have started other flows too.
        let name = if self.flow_named(&flow.key).await.is_ok() { flow.key.clone() } else { flow.flow_id.to_string() };
        let model = self.model();
        let captured = tokio::select! {
            captured = self.mesh.capture(&name, &model.declarations.personal_fields) => captured,
            error = self.outage() => return Err(error),
        };
        match captured {
            Ok(file) => Ok((flow.flow_id, file)),
            Err(error) => Err(Error::Unavailable(without_key(&format!("{error:#}"), &flow.key, flow.flow_id))),
        }
    }

    /// Waits until the stream has been unreadable for a while. A capture would wait it out, as the command does.
    async fn outage(&self) -> Error {
        let mut seconds_down = 0;
        while seconds_down < OUTAGE_SECONDS {
            tokio::time::sleep(Duration::from_secs(1)).await;
            seconds_down = if self.status().state == Freshness::NatsDown { seconds_down + 1 } else { 0 };
        }
        Error::Unavailable("NATS is down".to_owned())
    }

    async fn page(&self, flow: &Derived, paging: &Paging, version: Version) -> Result<MessagePage, Error> {
        let flow_id = flow.timeline.flow_id;
        let is_shortened = version == Version::Newest && paging.limit.is_none() && flow.event_count > UNPAGED_MAX;
        let limit = if is_shortened { PAGE_FOR_PEOPLE } else { paging.checked_limit()? };
        let cursor = match (paging.cursor, paging.event) {
            (None, Some(event_id)) => self.store.cursor_of(flow_id, event_id, limit).await?,
            (cursor, _) => cursor.unwrap_or_default(),
        };
        Ok(self.store.messages(flow_id, cursor, limit).await?)
    }
}

impl Context<'_> {
    /// The act that an event of the page records.
    fn act(&self, event: &TimelineEvent) -> Option<RecordedAct> {
        if !event.is_act() {
            return None;
        }
        let row = self.page.rows.iter().find(|row| row.stream_sequence == event.stream_sequence)?;
        let record = Record::read(&row.metadata()?, &row.body)?;
        let Recorded { who, at, because, what, details, .. } = Recorded::new(self.timeline.flow_id, event.time, record);
        Some(RecordedAct {
            event_id: event.id,
            who: self.mask.text(&who),
            at: Time(at),
            reason: self.mask.text(&because),
            what,
            details: details.iter().map(|detail| self.mask.text(detail)).collect(),
        })
    }

    fn event(&self, event: &TimelineEvent) -> Event {
        let Self { timeline, related, page, model, mask, deliveries, version } = self;
        let newer = event.twins.last().filter(|_| *version == Version::Newest);
        let stream_sequence = newer.map_or(event.stream_sequence, |newer| newer.stream_sequence);
        let row = page.rows.iter().chain(&page.related).find(|row| row.stream_sequence == stream_sequence);
        let is_cause = |cause: &&TimelineEvent| {
            event.caused_by.is_some_and(|id| cause.id == id || cause.twins.iter().any(|version| version.id == id))
        };
        let body = row.map(|row| row.body.as_slice()).unwrap_or_default();
        let delivery = |(service, delivery): &(String, Delivered)| Delivery {
            service: service.clone(),
            subscriber: delivery.subscriber.clone(),
            state: delivery.state.clone(),
            failed_attempts: delivery.attempts.unwrap_or_default().unsigned_abs(),
            reason: delivery.reason.as_deref().map(|reason| mask.text(reason)),
            error: delivery.error.as_deref().map(|error| mask.text(error)),
        };
        let act = self.act(event);
        Event {
            id: event.id,
            event: event.qualified_name().to_owned(),
            name: if act.is_some() { "Operator's act".to_owned() } else { display_name(event.qualified_name()) },
            event_type: newer.map_or(&event.event_type, |newer| &newer.event_type).clone(),
            service: event.service.clone(),
            handler: event.publisher.clone(),
            key: mask.text(&event.key),
            time: Time(event.time),
            offset_ms: event.time.unix_millis() - timeline.started_at.unix_millis(),
            stream_sequence: event.stream_sequence,
            stored_at: Time(event.stored_at),
            caused_by: related.iter().find(is_cause).map(|cause| cause.id),
            depth: event.depth,
            setback: timeline.kind.as_ref().is_some_and(|kind| model.kinds.is_setback(kind, event.qualified_name())),
            summary: match act {
                Some(act) => format!("{} {}", act.who, act.what),
                None => mask.summary(body, &event.key, &model.declarations.personal_fields),
            },
            headers: row.into_iter().flat_map(Row::headers).map(|(name, value)| mask.header(name, value)).collect(),
            body: row.map(|row| mask.body(&row.body)).unwrap_or_default(),
            duplicates: event.duplicates.len(),
            deliveries: deliveries.iter().filter(|(_, it)| it.event_id == event.occurrence_id).map(delivery).collect(),
        }
    }
}

/// Takes the page's messages, and folds them into events.
fn fold(page: &mut MessagePage, flow_id: Uuid, model: &Model, now: Timestamp) -> Vec<TimelineEvent> {
    let messages = std::mem::take(&mut page.events);
    let hops: HashMap<Uuid, usize> = messages.iter().map(|it| (it.metadata.id, it.metadata.hops as usize)).collect();
    let mut events = Timeline::of(flow_id, messages, &model.kinds, now).map(|it| it.events).unwrap_or_default();
    if page.previous.is_some() {
        // A chain of causes may start on an earlier page.
        for event in &mut events {
            event.depth = event.depth.max(hops.get(&event.id).copied().unwrap_or_default());
        }
    }
    events
}

fn on_page<'a>(events: &'a [TimelineEvent], page: &MessagePage) -> Vec<&'a TimelineEvent> {
    let has = |sequence: u64| page.rows.binary_search_by_key(&sequence, |row| row.stream_sequence).is_ok();
    events.iter().filter(|event| has(event.first_sequence())).collect()
}

/// The flow's row according to the services' current replies.
fn record(flow: &Derived, waits: &Waits, failed: &[FailedDelivery], model: &Model, now: Timestamp) -> FlowRecord {
    let record = FlowRecord::new(flow, &model.kinds, Some(Explanation::new(&flow.timeline, waits, now)), now);
    let Some(failed) = failed.first().filter(|_| !record.category.is_open) else { return record };
    FlowRecord::new(flow, &model.kinds, Some(Explanation::of_closed(&record, Some(failed.service.clone()))), now)
}

fn lanes(events: &[Event], expected: &[ExpectedStep]) -> Vec<String> {
    let publishers = events.iter().map(|event| &event.service);
    let consumers = events.iter().flat_map(|event| &event.deliveries).map(|delivery| &delivery.service);
    let mut lanes: Vec<String> = Vec::new();
    for service in publishers.chain(expected.iter().map(|step| &step.service)).chain(consumers) {
        if !lanes.contains(service) {
            lanes.push(service.clone());
        }
    }
    lanes
}
