//! One flow: its timeline, why it has not finished, and its capture.

use std::time::Duration;

use envelope::ids;
use flows::{Delivered, Timeline, TimelineEvent, display_name};
use futures_util::future::join_all;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use super::list::row;
use super::mask::Mask;
use crate::access::Caller;
use crate::clock;
use crate::error::Error;
use crate::state::{Model, Observer};
use crate::store::{Explanation, FlowRecord, MESSAGES_MAX, Row};
use crate::view::{Delivery, Event, ExpectedStep, FlowDetail, Time, Why};

/// How long a page waits for a service.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The events that a service is asked about: the latest ones.
const ASKED_MAX: usize = 200;

/// What the events of one flow are shown with.
struct Context<'a> {
    timeline: &'a Timeline,
    rows: &'a [Row],
    model: &'a Model,
    mask: &'a Mask,
    deliveries: &'a [(String, Delivered)],
}

impl Observer {
    /// A flow by its id, or by the key that it started from.
    ///
    /// # Errors
    /// When there is no such flow, or the database is unavailable.
    pub async fn flow(&self, caller: &Caller, name: &str) -> Result<FlowDetail, Error> {
        let (status, model, flow_id) = (self.status(), self.model(), ids::flow(name.trim()));
        let mut rows = Vec::new();
        self.store.events(&[flow_id], |_, found| rows = found).await?;
        let now = clock::now();
        let timeline = Timeline::of(flow_id, rows.iter().filter_map(Row::event).collect(), &model.kinds, now);
        let mut timeline = timeline.ok_or_else(|| not_found(name))?;
        let (mut whys, deliveries, scheduled) = tokio::join!(
            self.explain(std::slice::from_ref(&timeline), ASK_TIMEOUT),
            self.deliveries(&timeline, &model),
            self.scheduled(&timeline, &model)
        );
        let whys = whys.pop().unwrap_or_default();
        let mut mask = self.mask(caller);
        rows.iter().for_each(|row| mask.learn(&row.body));
        let record = FlowRecord::new(&timeline, &model.kinds, Some(Explanation::new(&timeline, &whys, now)), now);
        timeline.expect_scheduled(scheduled, now);
        let context = Context { timeline: &timeline, rows: &rows, model: &model, mask: &mask, deliveries: &deliveries };
        let events: Vec<Event> = timeline.facts.iter().map(|event| context.event(event)).collect();
        let step = |step: &flows::Expected| ExpectedStep {
            service: step.owner.clone(),
            expect: step.expect.clone(),
            because_of: step.because_of.clone(),
            due_in_ms: step.due_in_ms,
        };
        let expected: Vec<ExpectedStep> = timeline.expected.iter().map(step).collect();
        Ok(FlowDetail {
            status,
            flow: row(record, &mask, now),
            why: whys.into_iter().map(|found| why(found, &mask)).collect(),
            lanes: lanes(&events, &expected),
            events,
            expected,
            ended_with: timeline.ended_with,
            anomalies: timeline.anomalies,
            truncated: rows.len() == MESSAGES_MAX,
            masked: mask.is_active(),
        })
    }

    /// The flow's id, and a file for `meshctl replay`. Personal fields hold pseudonyms, whoever asks.
    ///
    /// # Errors
    /// When there is no such flow, or the stream cannot be read or no longer has it.
    pub async fn capture(&self, name: &str) -> Result<(Uuid, Vec<u8>), Error> {
        let flow = self.store.flows(&[ids::flow(name.trim())]).await?.pop().ok_or_else(|| not_found(name))?;
        self.require_nats()?;
        let _permit = self.captures.acquire().await;
        match self.mesh.capture(&flow.key, &self.model().declarations.personal_fields).await {
            Ok(file) => Ok((flow.flow_id, file)),
            // The key may be personal.
            Err(error) => Err(Error::Unavailable(format!("{error:#}").replace(&flow.key, &flow.flow_id.to_string()))),
        }
    }

    /// What the running services have scheduled in the flow.
    async fn scheduled(&self, timeline: &Timeline, model: &Model) -> Vec<flows::Scheduled> {
        let running = self.heartbeats.by_service();
        let may_answer = |service: &String| running.contains_key(service) || !self.heartbeats.are_complete();
        let services = model.declarations.services.iter().filter(|entry| may_answer(&entry.service));
        let request = json!({ "keys": [timeline.flow_id] });
        let answers = services.filter(|entry| timeline.may_have_scheduled(entry)).map(async |entry| {
            let answer = tokio::time::timeout(ASK_TIMEOUT, self.mesh.control(&entry.service, "explain", &request));
            Vec::<flows::Scheduled>::deserialize(&answer.await.ok()?.ok()?["scheduled"]).ok()
        });
        join_all(answers.collect::<Vec<_>>()).await.into_iter().flatten().flatten().collect()
    }

    /// What the running services did with the events that they subscribe to.
    async fn deliveries(&self, timeline: &Timeline, model: &Model) -> Vec<(String, Delivered)> {
        let running = self.heartbeats.by_service();
        let may_answer = |service: &String| running.contains_key(service) || !self.heartbeats.are_complete();
        let services = model.declarations.services.iter().filter(|entry| may_answer(&entry.service));
        let answers = services.map(async |entry| {
            let consumed = |event: &&TimelineEvent| entry.reactions.iter().any(|reaction| reaction.on == event.fact());
            let events = timeline.facts.iter().rev().filter(consumed).take(ASKED_MAX);
            let events: Vec<Uuid> = events.map(|event| event.occurrence_id).collect();
            let request = (!events.is_empty()).then(|| json!({ "events": events }))?;
            let answer = tokio::time::timeout(ASK_TIMEOUT, self.mesh.control(&entry.service, "explain", &request));
            let deliveries = Vec::<Delivered>::deserialize(&answer.await.ok()?.ok()?["deliveries"]).ok()?;
            Some(deliveries.into_iter().map(|delivery| (entry.service.clone(), delivery)).collect::<Vec<_>>())
        });
        join_all(answers.collect::<Vec<_>>()).await.into_iter().flatten().flatten().collect()
    }
}

impl Context<'_> {
    fn event(&self, event: &TimelineEvent) -> Event {
        let Self { timeline, rows, model, mask, deliveries } = self;
        let row = rows.iter().find(|row| row.stream_sequence == event.stream_sequence);
        let is_cause = |cause: &&TimelineEvent| {
            event.caused_by.is_some_and(|id| cause.id == id || cause.twins.iter().any(|version| version.id == id))
        };
        let mut data = event.data.clone();
        mask.json(&mut data);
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
            event: event.fact().to_owned(),
            name: display_name(event.fact()),
            event_type: event.event_type.clone(),
            service: event.service.clone(),
            handler: event.speaker.clone(),
            key: mask.text(&event.key),
            time: Time(event.time),
            offset_ms: event.delay_ms,
            stream_sequence: event.stream_sequence,
            stored_at: Time(event.stored_at),
            caused_by: timeline.facts.iter().find(is_cause).map(|cause| cause.id),
            depth: event.depth,
            setback: timeline.kind.as_ref().is_some_and(|kind| model.kinds.is_setback(kind, event.fact())),
            summary: flows::summary(&data, &event.key, &model.declarations.personal_fields),
            headers: row.into_iter().flat_map(Row::headers).map(|(name, value)| mask.header(name, value)).collect(),
            body: row.map(|row| mask.body(&row.body)).unwrap_or_default(),
            duplicates: event.duplicates.len(),
            deliveries: deliveries.iter().filter(|(_, it)| it.event_id == event.occurrence_id).map(delivery).collect(),
        }
    }
}

fn why(why: flows::Why, mask: &Mask) -> Why {
    Why {
        cause: why.cause.code().to_owned(),
        text: mask.text(&why.cause.to_string()),
        subscriber: why.cause.subscriber().map(str::to_owned),
        error: why.cause.error().map(|error| mask.text(error)),
        needs_operator: why.cause.needs_a_person(),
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
