//! Asks each service for its part in the captured flows: the state it read, and the outcomes and order of its deliveries.

use std::collections::{BTreeMap, BTreeSet};

use capture::protocol::{CAPTURE, CaptureReply, CaptureRequest, Part};
use capture::state::Sections;
use capture::{Ending, Flow, GapCause, StoredEvent};
use client::broker::{Broker, RequestError};
use client::message::event_at;
use client::{control, services};
use envelope::{HOPS_MAX, ids};
use futures_util::future::join_all;

use super::spool::{Searched, SpooledFlow};
use super::{past, segments};

/// Marks a request that was not sent, because the server would refuse its size.
const TOO_LARGE: u64 = 413;

/// The services of the mesh.
#[derive(Debug)]
pub(super) struct Services {
    answering: Vec<String>,
    /// The services that cannot be queried, each with the reason.
    others: Vec<(String, String)>,
}

/// One service's answer for one flow.
type Answer = Result<CaptureReply, String>;

impl Services {
    pub(super) async fn discover(broker: &Broker) -> anyhow::Result<Self> {
        let asked = services::discover(broker, BTreeSet::new()).await?;
        let (new, old): (Vec<_>, Vec<_>) =
            asked.answered.into_iter().partition(|(_, endpoints)| endpoints.contains(CAPTURE));
        let old = old.into_iter().map(|(name, _)| (name, "its build predates capture".to_owned()));
        let silent = asked.missing.by_name().map(|(name, why)| (name.to_owned(), why.to_owned()));
        Ok(Self { answering: new.into_iter().map(|(name, _)| name).collect(), others: old.chain(silent).collect() })
    }

    /// Adds states, deliveries, turns and gaps to the flows, and records the builds that answered.
    pub(super) async fn complete(
        &self,
        broker: &Broker,
        batch: &mut [SpooledFlow],
        builds: &mut BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        let mut answers = self.ask_until_complete(broker, batch).await?;
        let mut has_searched = false;
        for (index, found) in batch.iter_mut().enumerate() {
            let mut services = self.answering.iter().zip(&answers);
            let is_whole = self.others.is_empty()
                && found.flow.orphans().next().is_none()
                && services.all(|(service, answers)| has_all_of(&found.flow, service, &answers[index]));
            if found.searched == Searched::Beginning && !is_whole {
                found.search_own_key(broker).await?;
                has_searched = true;
            }
        }
        if has_searched {
            answers = self.ask_until_complete(broker, batch).await?;
        }
        self.set_past_apart(broker, batch, &mut answers).await?;
        for (index, found) in batch.iter_mut().enumerate() {
            let answers: Vec<(&String, &Answer)> =
                self.answering.iter().zip(answers.iter().map(|it| &it[index])).collect();
            note_missing_events(found, &answers, self.others.is_empty());
            for (service, why) in &self.others {
                note_no_answer(found, service, why);
            }
            for (service, answer) in answers {
                match answer {
                    Ok(reply) => {
                        builds.entry(service.clone()).or_insert_with(|| reply.build.clone());
                        reply.flows.iter().for_each(|part| merge_part(found, service, &reply.subscribers, part));
                    }
                    Err(why) => note_no_answer(found, service, why),
                }
            }
        }
        Ok(())
    }

    /// Queries the services until the flows are complete: an event found through an outbox has its own deliveries, which may
    /// lead to more events.
    async fn ask_until_complete(&self, broker: &Broker, batch: &mut [SpooledFlow]) -> anyhow::Result<Vec<Vec<Answer>>> {
        let mut answers = self.ask_all(broker, batch).await;
        for _ in 0..HOPS_MAX {
            if !fetch_published(broker, batch, &answers).await? {
                break;
            }
            answers = self.ask_all(broker, batch).await;
        }
        Ok(answers)
    }

    /// Asks again about each flow that began before the stream's first event, for the state after its [past].
    async fn set_past_apart(
        &self,
        broker: &Broker,
        batch: &[SpooledFlow],
        answers: &mut [Vec<Answer>],
    ) -> anyhow::Result<()> {
        let first_in_stream = broker.stream_info(client::STREAM).await?.state.first_seq;
        for (index, SpooledFlow { flow, .. }) in batch.iter().enumerate() {
            let length = past::length(&flow.events, first_in_stream, parts(answers.iter().map(|each| &each[index])));
            let (old, recent) = flow.events.split_at(length);
            if old.is_empty() {
                continue;
            }
            for (service, each) in self.answering.iter().zip(&mut *answers) {
                let Ok(whole) = &mut each[index] else { continue };
                match ask_each(broker, service, &[recent.to_vec()]).await.remove(0) {
                    Ok(mut reply) => past::set_apart(&mut whole.flows[0], old, reply.flows.remove(0)),
                    Err(why) => each[index] = Err(why),
                }
            }
        }
        Ok(())
    }

    /// Returns one answer per flow for each service.
    async fn ask_all(&self, broker: &Broker, batch: &[SpooledFlow]) -> Vec<Vec<Answer>> {
        let flows: Vec<Vec<StoredEvent>> = batch.iter().map(|found| found.flow.events.clone()).collect();
        join_all(self.answering.iter().map(|service| ask_each(broker, service, &flows))).await
    }
}

async fn ask_each(broker: &Broker, service: &str, flows: &[Vec<StoredEvent>]) -> Vec<Answer> {
    match ask(broker, service, flows).await {
        Ok(CaptureReply { build, subscribers, flows: parts }) if parts.len() == flows.len() => {
            let one =
                |part| Ok(CaptureReply { build: build.clone(), subscribers: subscribers.clone(), flows: vec![part] });
            parts.into_iter().map(one).collect()
        }
        Ok(_) => vec![Err("it answered for other flows".to_owned()); flows.len()],
        // The combined reply may exceed the maximum message size, so split the request.
        Err(RequestError::Api { .. }) if flows.len() > 1 => {
            let (first, second) = flows.split_at(flows.len() / 2);
            [Box::pin(ask_each(broker, service, first)).await, Box::pin(ask_each(broker, service, second)).await]
                .concat()
        }
        Err(RequestError::Api { code: TOO_LARGE, .. }) if flows[0].len() > 1 => {
            let (first, second) = flows[0].split_at(flows[0].len() / 2);
            let first = Box::pin(ask_each(broker, service, &[first.to_vec()])).await.remove(0);
            let second = Box::pin(ask_each(broker, service, &[second.to_vec()])).await.remove(0);
            vec![first.and_then(|first| Ok(segments::join(first, second?)))]
        }
        Err(error) => vec![Err(error.to_string()); flows.len()],
    }
}

async fn ask(broker: &Broker, service: &str, flows: &[Vec<StoredEvent>]) -> Result<CaptureReply, RequestError> {
    let subject = control::subject(service, CAPTURE);
    let unreadable =
        |error: serde_json::Error| RequestError::Unreadable { subject: subject.clone(), why: error.to_string() };
    let request = serde_json::to_vec(&CaptureRequest { flows: flows.to_vec() }).map_err(unreadable)?;
    if request.len() > broker.client.server_info().max_payload {
        let description = "the request is larger than the server's max_payload".to_owned();
        return Err(RequestError::Api { code: TOO_LARGE, description });
    }
    serde_json::from_slice(&broker.request(&subject, request).await?).map_err(unreadable)
}

fn parts<'a>(answers: impl IntoIterator<Item = &'a Answer>) -> impl Iterator<Item = &'a Part> {
    answers.into_iter().flatten().flat_map(|reply| &reply.flows)
}

/// Whether the flow has every event that the service has published on the flow's own key.
fn has_all_of(flow: &Flow, service: &str, answer: &Answer) -> bool {
    let key = flow.events.first().map(|first| &first.metadata().key);
    let own = flow
        .events
        .iter()
        .map(StoredEvent::metadata)
        .filter(|it| Some(&it.key) == key && it.event_type.domain == service);
    let count = own.count() as u64;
    parts([answer]).next().is_some_and(|part| part.last_sequence == Some(count))
}

/// Fetches the events that an outbox lists and a flow lacks. Returns whether there were any.
///
/// An outbox lists events by their headers, which do not tell linked flows apart. So those rely on the stream alone.
async fn fetch_published(broker: &Broker, batch: &mut [SpooledFlow], answers: &[Vec<Answer>]) -> anyhow::Result<bool> {
    let mut any = false;
    for (index, SpooledFlow { flow, .. }) in batch.iter_mut().enumerate().filter(|(_, found)| !found.is_linked()) {
        for published in parts(answers.iter().map(|each| &each[index])).flat_map(|part| &part.published) {
            if flow.event(published.id).is_none()
                && let Some(Ok(event)) = event_at(broker, published.sequence).await?
                && event.id() == published.id
            {
                flow.events.push(event);
                any = true;
            }
        }
        flow.events.sort_by_key(StoredEvent::sequence);
    }
    Ok(any)
}

fn merge_part(found: &mut SpooledFlow, service: &str, subscribers: &[String], part: &Part) {
    let flow = &mut found.flow;
    flow.turns.extend(capture::turns(flow, service, subscribers, part));
    let mut sections = Sections::of(capture::silent::placed_state(flow, service, subscribers, part));
    let mut notes = flow.notes();
    let incomplete = sections.incomplete_tables().join(", ");
    notes.failures.extend(sections.failures.drain(..).filter_map(|failure| serde_json::from_value(failure).ok()));
    flow.set_notes(&notes);
    flow.states.extend(sections.into_state().map(|state| (service.to_owned(), state)));
    let deliveries = part.deliveries.iter().map(|(delivery, _)| delivery);
    flow.deliveries.extend(deliveries.filter(|delivery| delivery.ending != Ending::Handled).cloned());
    if let Some(error) = &part.state_error {
        // The error may quote a personal value, so it goes to the terminal and not into the file.
        let what = if incomplete.is_empty() { "its state".to_owned() } else { format!("all rows of {incomplete}") };
        cli_base::output::say(format_args!("flow {}: {service} cannot export {what}: {error:?}", flow.id));
        found.gaps.push((GapCause::NoState, Some(service.to_owned()), format!("{service} could not export {what}")));
    }
}

fn note_no_answer(found: &mut SpooledFlow, service: &str, why: &str) {
    let detail = format!("the state and the deliveries of {service} are missing: {why}");
    found.gaps.push((GapCause::NoAnswer, Some(service.to_owned()), detail));
}

fn note_missing_events(found: &mut SpooledFlow, answers: &[(&String, &Answer)], all_answer: bool) {
    let flow = &found.flow;
    let usable = parts(answers.iter().map(|(_, answer)| *answer)).filter(|_| !found.is_linked());
    let listed: Vec<_> = usable.flat_map(|part| &part.published).collect();
    let orphan = flow.orphans().next().map(|event| format!("the cause of {}", event.metadata().event_type));
    let gone = listed.iter().find(|row| flow.event(row.id).is_none()).map(|row| format!("event {}", row.id));
    let first = flow.events.first().map(StoredEvent::metadata).filter(|_| !flow.is_started_by_another());
    let begins_late = first.filter(|it| it.sequence > 1 && ids::is_flow_of(flow.id, &it.key));
    let earlier = begins_late.map(|first| format!("what came before {}", first.event_type));
    if let Some(what) = orphan.or(gone).or(earlier) {
        found.gaps.push((GapCause::Expired, None, format!("{what} has expired, or is otherwise not in the stream")));
    }
    // If the outboxes still list every event found, they would also list any others.
    let outboxes_know = all_answer && flow.events.iter().all(|event| listed.iter().any(|row| row.id == event.id()));
    if found.searched != Searched::All && !outboxes_know {
        let detail = "events about other keys than the flow's own may be missing; --all reads the whole stream";
        found.gaps.push((GapCause::Unread, None, detail.to_owned()));
    }
}
