//! One flow: its timeline, why it has not finished, and its capture.

use std::collections::HashMap;
use std::time::Duration;

use contracts::catalogue::ServiceEntry;
use control::saga::{SagaState, SagaStates};
use envelope::{Timestamp, ids};
use flows::{Blocked, BlockedDelivery, Blockers, Delivered, Diagnosis, Timeline, TimelineEvent, display_name};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use super::list::row;
use super::mask::{Mask, without_key};
use super::paging::Paging;
use super::parts::{blocked_delivery, expected_step, masked, step_parts};
use crate::access::Caller;
use crate::clock;
use crate::error::Error;
use crate::state::{Model, Observer};
use crate::store::{Derived, Explanation, FlowRecord, MessagePage, Row};
use crate::view::{Delivery, Event, ExpectedStep, FailedDelivery, FlowDetail, Saga, Time, TimelinePage, Why};

/// How long a page waits for a service.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The events that one request asks a service about.
const ASKED_MAX: usize = 200;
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

/// The version of a dual-published event whose type, headers and body are shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    /// For programs, whose answer must not change when a publisher adds a version.
    Oldest,
    /// For people.
    Newest,
}

impl Observer {
    /// A flow by its id, or by the key that it started from, with the first page of its timeline.
    ///
    /// # Errors
    /// When there is no such flow, or the database is unavailable.
    pub async fn flow(&self, caller: &Caller, name: &str) -> Result<FlowDetail, Error> {
        Ok(self.timeline(caller, name, &Paging::default()).await?.detail)
    }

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
        let (status, model, flow_id) = (self.status(), self.model(), ids::flow(name.trim()));
        let (limit, now) = (paging.checked_limit()?, clock::now());
        let flow = self.store.derived(&[flow_id], &model.kinds, now).await?.pop().ok_or_else(|| not_found(name))?;
        let is_shortened = version == Version::Newest && paging.limit.is_none() && flow.event_count > UNPAGED_MAX;
        let mut page = self.page(flow_id, paging, if is_shortened { PAGE_FOR_PEOPLE } else { limit }).await?;
        // The mask is built after the page is read, so that it knows every body on it. A page may quote a personal value from
        // another page.
        let mut mask = self.mask_of(caller, [flow_id].into()).await?;
        let related = fold(&mut page, flow_id, &model, now);
        let shown = on_page(&related, &page);
        let (mut whys, (deliveries, blocked), scheduled, sagas, (failed, uncounted)) = tokio::join!(
            self.explain(std::slice::from_ref(&flow.timeline), ASK_TIMEOUT),
            self.deliveries(&shown, &model),
            self.scheduled(&flow.timeline, &model),
            self.sagas(&related, &model, &mut mask),
            self.failed(&flow.timeline, &model, ASK_TIMEOUT)
        );
        let mut whys = whys.pop().unwrap_or_default();
        Blockers::new(&blocked).name(&mut whys);
        let record = record(&flow, &whys, &failed, &model, now);
        let Derived { mut timeline, has_unmatched_parts, .. } = flow;
        let parts = timeline.parts().iter().map(|parts| step_parts(parts, &whys, &mask)).collect();
        timeline.expect_scheduled(scheduled, now);
        let (page, mask, model, deliveries) = (&page, &mask, &*model, &*deliveries);
        let context = Context { timeline: &timeline, related: &related, page, model, mask, deliveries, version };
        let events: Vec<Event> = shown.into_iter().map(|event| context.event(event)).collect();
        let expected: Vec<ExpectedStep> = timeline.expected.iter().map(expected_step).collect();
        let detail = FlowDetail {
            status,
            flow: row(record, mask, now),
            why: whys.into_iter().map(|found| why(found, mask)).collect(),
            lanes: lanes(&events, &expected),
            events,
            expected,
            ended_with: timeline.ended_with,
            anomalies: timeline.anomalies,
            truncated: page.previous.or(page.next).is_some(),
            masked: mask.is_active(),
        };
        Ok(TimelinePage {
            detail,
            parts,
            has_unmatched_parts,
            failed: failed.into_iter().map(|failed| masked(failed, mask)).collect(),
            blocked: blocked.into_iter().map(blocked_delivery).collect(),
            uncounted,
            sagas,
            previous_cursor: page.previous.map(|at| at.to_string()),
            next_cursor: page.next.map(|at| at.to_string()),
            last_cursor: page.last.map(|at| at.to_string()),
        })
    }

    /// The flow's id, and a file for `meshctl replay`. Personal fields hold pseudonyms for every role.
    ///
    /// # Errors
    /// When there is no such flow, or the stream cannot be read or no longer has it.
    pub async fn capture(&self, name: &str) -> Result<(Uuid, Vec<u8>), Error> {
        let flow = self.store.flows(&[ids::flow(name.trim())]).await?.pop().ok_or_else(|| not_found(name))?;
        self.require_nats()?;
        let _permit = self.captures.acquire().await;
        match self.mesh.capture(&flow.key, &self.model().declarations.personal_fields).await {
            Ok(file) => Ok((flow.flow_id, file)),
            Err(error) => Err(Error::Unavailable(without_key(&format!("{error:#}"), &flow.key, flow.flow_id))),
        }
    }

    async fn page(&self, flow_id: Uuid, paging: &Paging, limit: u32) -> sqlx::Result<MessagePage> {
        let cursor = match (paging.cursor, paging.event) {
            (None, Some(event_id)) => self.store.cursor_of(flow_id, event_id, limit).await?,
            (cursor, _) => cursor.unwrap_or_default(),
        };
        self.store.messages(flow_id, cursor, limit).await
    }

    /// The events that the running services have scheduled in the flow.
    async fn scheduled(&self, timeline: &Timeline, model: &Model) -> Vec<flows::Scheduled> {
        let request = json!({ "keys": [timeline.flow_id] });
        let answers = self.answering(model).filter(|entry| timeline.may_have_scheduled(entry)).map(async |entry| {
            let answer = tokio::time::timeout(ASK_TIMEOUT, self.mesh.control(&entry.service, "explain", &request));
            Vec::<flows::Scheduled>::deserialize(&answer.await.ok()?.ok()?["scheduled"]).ok()
        });
        join_all(answers.collect::<Vec<_>>()).await.into_iter().flatten().flatten().collect()
    }

    /// The saga states that these events have touched. The mask learns their personal values, which an error may quote.
    async fn sagas(&self, events: &[TimelineEvent], model: &Model, mask: &mut Mask) -> Vec<Saga> {
        let answers = self.answering(model).map(async |entry| {
            let request = json!(flows::saga_question(events, entry)?);
            let answer = tokio::time::timeout(ASK_TIMEOUT, self.mesh.control(&entry.service, "explain", &request));
            let SagaStates { sagas } = SagaStates::deserialize(&answer.await.ok()?.ok()?).ok()?;
            Some(sagas.into_iter().map(|state| (entry.service.clone(), state)).collect::<Vec<_>>())
        });
        let states: Vec<_> = join_all(answers.collect::<Vec<_>>()).await.into_iter().flatten().flatten().collect();
        states.iter().for_each(|(_, it)| mask.learn(it.state.as_bytes()));
        let shown = |(service, SagaState { saga, key, version, ended, state })| Saga {
            service,
            saga,
            key: mask.text(&key),
            version,
            ended,
            state: mask.body(state.as_bytes()),
        };
        states.into_iter().map(shown).collect()
    }

    /// The services that are running, or may be.
    fn answering<'m>(&self, model: &'m Model) -> std::vec::IntoIter<&'m ServiceEntry> {
        let running = self.heartbeats.by_service();
        let may_answer =
            |entry: &&ServiceEntry| running.contains_key(&entry.service) || !self.heartbeats.are_complete();
        Vec::from_iter(model.declarations.services.iter().filter(may_answer)).into_iter()
    }

    /// The delivery states that the running services report for the events that they subscribe to, and those that are blocked.
    async fn deliveries(
        &self,
        shown: &[&TimelineEvent],
        model: &Model,
    ) -> (Vec<(String, Delivered)>, Vec<BlockedDelivery>) {
        let answers = self.answering(model).map(async |entry| {
            let consumed =
                |event: &&TimelineEvent| entry.reactions.iter().any(|reaction| reaction.on == event.qualified_name());
            let events: Vec<Uuid> = shown.iter().copied().filter(consumed).map(|event| event.occurrence_id).collect();
            let (mut deliveries, mut blocked) = (Vec::new(), Vec::new());
            for some in events.chunks(ASKED_MAX) {
                let request = json!({ "events": some });
                let answer = tokio::time::timeout(ASK_TIMEOUT, self.mesh.control(&entry.service, "explain", &request));
                let answer = answer.await.ok()?.ok()?;
                let states = Vec::<Delivered>::deserialize(&answer["deliveries"]).ok()?;
                deliveries.extend(states.into_iter().map(|delivery| (entry.service.clone(), delivery)));
                let waiting = Vec::<Blocked>::deserialize(&answer["blocked"]).unwrap_or_default();
                blocked.extend(waiting.into_iter().map(|it| BlockedDelivery::new(&entry.service, it)));
            }
            Some((deliveries, blocked))
        });
        let (deliveries, blocked): (Vec<_>, Vec<_>) =
            join_all(answers.collect::<Vec<_>>()).await.into_iter().flatten().unzip();
        (deliveries.concat(), blocked.concat())
    }
}

impl Context<'_> {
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
        Event {
            id: event.id,
            event: event.qualified_name().to_owned(),
            name: display_name(event.qualified_name()),
            event_type: newer.map_or(&event.event_type, |newer| &newer.event_type).clone(),
            service: event.service.clone(),
            handler: event.speaker.clone(),
            key: mask.text(&event.key),
            time: Time(event.time),
            offset_ms: event.time.unix_millis() - timeline.started_at.unix_millis(),
            stream_sequence: event.stream_sequence,
            stored_at: Time(event.stored_at),
            caused_by: related.iter().find(is_cause).map(|cause| cause.id),
            depth: event.depth,
            setback: timeline.kind.as_ref().is_some_and(|kind| model.kinds.is_setback(kind, event.qualified_name())),
            summary: mask.summary(body, &event.key, &model.declarations.personal_fields),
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
    let mut events = Timeline::of(flow_id, messages, &model.kinds, now).map(|it| it.facts).unwrap_or_default();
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
fn record(flow: &Derived, whys: &[Diagnosis], failed: &[FailedDelivery], model: &Model, now: Timestamp) -> FlowRecord {
    let record = FlowRecord::new(flow, &model.kinds, Some(Explanation::new(&flow.timeline, whys, now)), now);
    let Some(failed) = failed.first().filter(|_| !record.category.is_open) else { return record };
    FlowRecord::new(flow, &model.kinds, Some(Explanation::of_closed(&record, Some(failed.service.clone()))), now)
}

fn why(Diagnosis { why, blocker, .. }: Diagnosis, mask: &Mask) -> Why {
    Why {
        cause: why.cause.code().to_owned(),
        text: mask.text(&why.cause.text_behind(&why.service, blocker.as_ref())),
        subscriber: why.cause.subscriber().map(str::to_owned),
        error: why.cause.error().map(|error| mask.text(error)),
        needs_operator: why.cause.needs_a_person_behind(blocker.as_ref()),
        service: why.service,
        expect: why.expect,
    }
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

fn not_found(name: &str) -> Error {
    Error::NotFound(format!("there is no flow {name:?}: it is unknown, has expired, or has not been read yet"))
}
