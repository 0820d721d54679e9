//! Lists and shows dead letters through the control endpoints of the services that store them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use protocol::View;
use protocol::dead::{self, Filter, LIMIT_MAX, ListRequest, ShowRequest, StateFilter};
use protocol::history::Subject;
use protocol::subscriber::{PAUSED, Pause};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::time::timeout;
use uuid::Uuid;

use super::filter::DeadFilter;
use super::history::masked_act;
use super::mask::Mask;
use crate::access::Caller;
use crate::error::Error;
use crate::state::Observer;
use crate::view::{Attempt, DeadGroup, DeadLetter, DeadLetterDetail, DeadLetters, MoreDead, Unavailable};

/// One frozen service must not hold up the list of the others for long.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const PLACE_TIMEOUT: Duration = Duration::from_secs(1);

/// The reply to `dead.list`.
#[derive(Deserialize)]
pub(super) struct Page {
    pub(super) letters: Vec<DeadLetter>,
    pub(super) next_cursor: Option<i64>,
}

impl View for Page {
    type Of = dead::Page;
}

/// The reply to `dead.show`.
#[derive(Deserialize)]
struct Shown {
    #[serde(flatten)]
    letter: DeadLetter,
    #[serde(default)]
    history: Vec<StoredAttempt>,
    headers: Vec<(String, String)>,
    payload_base64: String,
    behind_count: u64,
    can_be_redriven: bool,
}

impl View for Shown {
    type Of = dead::Details;
}

#[derive(Deserialize)]
struct StoredAttempt {
    #[serde(flatten)]
    attempt: Attempt,
    stack: Option<String>,
}

impl Observer {
    /// The dead and parked deliveries that match, or the discarded ones, grouped by error.
    ///
    /// # Errors
    /// When NATS is down. A service that does not answer is named in the result.
    pub async fn dead(&self, caller: &Caller, filter: &DeadFilter) -> Result<DeadLetters, Error> {
        self.require_nats()?;
        let subscribing = self.services().services.into_iter().filter(|service| !service.subscribers.is_empty());
        let services = filter.service.clone().map_or_else(|| subscribing.map(|it| it.name).collect(), |one| vec![one]);
        let (flow, flows) = self.flow_filter(filter.flow.as_deref()).await?;
        let pages = services.iter().map(|it| timeout(LIST_TIMEOUT, self.dead_page(it, &flows, flow, filter)));
        let pages = join_all(Vec::from_iter(pages)).await;
        let mut dead = DeadLetters { groups: Vec::new(), total: 0, more: Vec::new(), unavailable: Vec::new() };
        let mut listed = Vec::new();
        for (service, page) in services.iter().cloned().zip(pages) {
            match page.unwrap_or_else(|_| Err(Error::Unavailable(format!("{service} does not answer")))) {
                Ok(Page { letters, next_cursor }) => {
                    if let Some(cursor) = next_cursor {
                        dead.more.push(MoreDead { service: service.clone(), cursor });
                    }
                    listed.push((service, letters));
                }
                Err(error) => dead.unavailable.push(Unavailable { service, error: error.to_string() }),
            }
        }
        listed.retain(|(_, letters)| !letters.is_empty());
        let pauses = join_all(Vec::from_iter(listed.iter().map(|(service, _)| self.pauses(service)))).await;
        let in_flows = listed.iter().flat_map(|(_, letters)| letters).filter_map(|letter| letter.flow_id).collect();
        let mask = self.mask_of(caller, in_flows).await?;
        for ((service, letters), pauses) in listed.into_iter().zip(pauses) {
            dead.total += letters.len() as u64;
            dead.groups.extend(groups(&service, letters, &pauses.unwrap_or_default(), &mask));
        }
        dead.groups.sort_by_key(|group| Reverse(group.letters.len()));
        Ok(dead)
    }

    /// The flow that a filter names, and the flows that the headers of its events name. `None` stands for any.
    pub(super) async fn flow_filter(&self, name: Option<&str>) -> Result<(Option<Uuid>, Vec<Option<Uuid>>), Error> {
        let Some(name) = name else { return Ok((None, vec![None])) };
        let flow = self.flow_named(name).await?;
        Ok((Some(flow), self.store.header_flows(flow).await?.into_iter().map(Some).collect()))
    }

    /// One service's dead letters, newest first. It knows them by the flows of their headers, and `None` stands for any.
    async fn dead_page(
        &self,
        service: &str,
        flows: &[Option<Uuid>],
        wanted_flow: Option<Uuid>,
        filter: &DeadFilter,
    ) -> Result<Page, Error> {
        let mut all = Page { letters: Vec::new(), next_cursor: None };
        for flow in flows {
            let state = (filter.discarded == Some(true)).then_some(StateFilter::Discarded);
            let wanted = Filter { subscriber: filter.subscriber.clone(), flow: *flow, state, ..Filter::default() };
            let request = ListRequest { filter: wanted, limit: Some(LIMIT_MAX), cursor: filter.cursor };
            let page: Page = self.ask_as(service, &request).await?;
            all.letters.extend(page.letters);
            all.next_cursor = all.next_cursor.max(page.next_cursor);
        }
        self.place(&mut all.letters).await;
        all.letters.retain(|letter| wanted_flow.is_none() || letter.flow_id == wanted_flow);
        Ok(all)
    }

    /// Gives dead letters the flows that their events belong to. They can be listed while the observer's database is down.
    pub(super) async fn place(&self, letters: &mut [DeadLetter]) {
        let events: Vec<Uuid> = letters.iter().map(|letter| letter.event_id).collect();
        let moved =
            timeout(PLACE_TIMEOUT, self.store.moved(&events)).await.ok().and_then(Result::ok).unwrap_or_default();
        for letter in letters {
            letter.flow_id = moved.flow_of(letter.event_id, letter.flow_id);
        }
    }

    /// A dead letter with its attempts, its message and its acts. One that was redriven has only the last two.
    ///
    /// # Errors
    /// When there is none of this number, or its service does not answer.
    pub async fn dead_letter(&self, caller: &Caller, service: &str, id: i64) -> Result<DeadLetterDetail, Error> {
        Ok(self.dead_letter_and_stack(caller, service, id).await?.0)
    }

    pub(crate) async fn dead_letter_and_stack(
        &self,
        caller: &Caller,
        service: &str,
        id: i64,
    ) -> Result<(DeadLetterDetail, Option<String>), Error> {
        let shown = self.ask_as::<Shown>(service, &ShowRequest { id }).await;
        if let Err(error @ Error::Unavailable(_)) = shown {
            return Err(error);
        }
        // The history is read second, so that it has the redrive of a dead letter that is gone.
        let (history, pauses) = tokio::join!(self.history(service, Subject::Letter(id)), self.pauses(service));
        let mut acts = history?;
        acts.reverse();
        let mut shown = match shown {
            Ok(shown) => shown,
            Err(error) => return Ok((self.former_letter(caller, id, acts).await?.ok_or(error)?, None)),
        };
        let pause = pauses.unwrap_or_default().remove(&shown.letter.subscriber);
        self.place(std::slice::from_mut(&mut shown.letter)).await;
        let body = STANDARD.decode(&shown.payload_base64).unwrap_or_default();
        let mut mask = self.mask_of(caller, shown.letter.flow_id.into_iter().collect()).await?;
        mask.learn(&body);
        let attempt = |StoredAttempt { attempt, .. }| Attempt { error: mask.text(&attempt.error), ..attempt };
        let stack = shown.history.last().and_then(|last| last.stack.as_deref()).map(|stack| mask.text(stack));
        let detail = DeadLetterDetail {
            service: service.to_owned(),
            letter: shown_letter(shown.letter, pause.as_ref(), &mask),
            attempts: shown.history.into_iter().map(attempt).collect(),
            headers: shown.headers.iter().map(|(name, value)| mask.header(name, value)).collect(),
            body: mask.body(&body),
            behind_count: shown.behind_count,
            can_be_redriven: shown.can_be_redriven,
            masked: mask.is_active(),
            paused: pause.is_some(),
            acts: acts.into_iter().map(|act| masked_act(act, &mask)).collect(),
        };
        Ok((detail, stack))
    }
}

/// Masks a dead letter. A service stores one that waits for a pause like any other that it retries by itself.
fn shown_letter(mut letter: DeadLetter, pause: Option<&Pause>, mask: &Mask) -> DeadLetter {
    let waits = letter.state == "parked" && !flows::is_dead_letter(&letter.state, &letter.reason);
    if let Some(pause) = pause.filter(|_| waits) {
        PAUSED.clone_into(&mut letter.reason);
        letter.error = pause.to_string();
    }
    DeadLetter {
        key: mask.text(&letter.key),
        error: mask.text(&letter.error),
        discarded_by: letter.discarded_by.as_deref().map(|who| mask.text(who)),
        discard_reason: letter.discard_reason.as_deref().map(|reason| mask.text(reason)),
        ..letter
    }
}

/// Equal for errors that differ only in numbers and ids. It fits into an address, and shows nothing personal there.
pub(super) fn digest(error: &str) -> String {
    let hash = Sha256::digest(flows::signature(error));
    format!("{:016x}", u64::from_be_bytes(std::array::from_fn(|index| hash[index])))
}

fn groups(service: &str, letters: Vec<DeadLetter>, pauses: &BTreeMap<String, Pause>, mask: &Mask) -> Vec<DeadGroup> {
    let mut groups: BTreeMap<_, Vec<DeadLetter>> = BTreeMap::new();
    for letter in letters {
        let pause = pauses.get(&letter.subscriber);
        let letter = shown_letter(letter, pause, mask);
        let signature = (letter.subscriber.clone(), letter.reason.clone(), flows::signature(&letter.error));
        groups.entry(signature).or_default().push(letter);
    }
    let group = |((subscriber, reason, error), letters): ((String, String, String), _)| DeadGroup {
        service: service.to_owned(),
        paused: pauses.contains_key(&subscriber),
        digest: digest(&error),
        subscriber,
        reason,
        error,
        letters,
    };
    groups.into_iter().map(group).collect()
}
