//! Lists, redrives and discards dead letters through the control endpoints of the services that store them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use control::dead::LIMIT_MAX;
use futures_util::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;
use uuid::Uuid;

use super::filter::{DeadFilter, service_name};
use super::mask::Mask;
use crate::access::Caller;
use crate::client::ControlError;
use crate::error::Error;
use crate::state::Observer;
use crate::view::{
    Action, ActionRequest, Attempt, DeadGroup, DeadLetter, DeadLetterDetail, DeadLetters, MoreDead, Operation, Preview,
    PreviewRequest, Unavailable,
};

/// One frozen service must not hold up the list of the others for long.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const PLACE_TIMEOUT: Duration = Duration::from_secs(1);

/// The reply to `dead.list`.
#[derive(Deserialize)]
struct Page {
    letters: Vec<DeadLetter>,
    next_cursor: Option<i64>,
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

#[derive(Deserialize)]
struct StoredAttempt {
    #[serde(flatten)]
    attempt: Attempt,
    stack: Option<String>,
}

impl Observer {
    /// The dead and parked deliveries that match, grouped by error.
    ///
    /// # Errors
    /// When NATS is down. A service that does not answer is named in the result.
    pub async fn dead(&self, caller: &Caller, filter: &DeadFilter) -> Result<DeadLetters, Error> {
        self.require_nats()?;
        let subscribing = self.services().services.into_iter().filter(|service| !service.subscribers.is_empty());
        let services = filter.service.clone().map_or_else(|| subscribing.map(|it| it.name).collect(), |one| vec![one]);
        let flow = match &filter.flow {
            Some(name) => Some(self.flow_named(name).await?),
            None => None,
        };
        let flows = match flow {
            Some(flow) => self.store.header_flows(flow).await?.into_iter().map(Some).collect(),
            None => vec![None],
        };
        let asked: Vec<_> =
            services.iter().map(|it| timeout(LIST_TIMEOUT, self.dead_page(it, &flows, flow, filter))).collect();
        let pages = join_all(asked).await;
        let (mut letters, mut more, mut unavailable) = (Vec::new(), Vec::new(), Vec::new());
        for (service, page) in services.iter().cloned().zip(pages) {
            match page {
                Ok(Ok(page)) => {
                    letters.extend(page.letters.into_iter().map(|letter| (service.clone(), letter)));
                    more.extend(page.next_cursor.map(|cursor| MoreDead { service, cursor }));
                }
                Ok(Err(error)) => unavailable.push(Unavailable { service, error: error.to_string() }),
                Err(_) => unavailable.push(Unavailable { error: format!("{service} does not answer"), service }),
            }
        }
        let mask = self.mask_of(caller, letters.iter().filter_map(|(_, letter)| letter.flow_id).collect()).await?;
        Ok(DeadLetters { total: letters.len() as u64, groups: groups(letters, &mask), more, unavailable })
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
            let wanted = json!({ "subscriber": filter.subscriber, "flow": flow });
            let request = json!({ "filter": wanted, "limit": LIMIT_MAX, "cursor": filter.cursor });
            let page: Page = self.ask(service, "dead.list", &request).await?;
            all.letters.extend(page.letters);
            all.next_cursor = all.next_cursor.max(page.next_cursor);
        }
        self.place(&mut all.letters).await;
        all.letters.retain(|letter| wanted_flow.is_none() || letter.flow_id == wanted_flow);
        Ok(all)
    }

    /// Gives dead letters the flows that their events belong to. They can be listed while the observer's database is down.
    async fn place(&self, letters: &mut [DeadLetter]) {
        let events: Vec<Uuid> = letters.iter().map(|letter| letter.event_id).collect();
        let moved =
            timeout(PLACE_TIMEOUT, self.store.moved(&events)).await.ok().and_then(Result::ok).unwrap_or_default();
        for letter in letters {
            letter.flow_id = moved.flow_of(letter.event_id, letter.flow_id);
        }
    }

    /// A dead letter with its attempts and its message.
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
        let mut shown: Shown = self.ask(service, "dead.show", &json!({ "id": id })).await?;
        self.place(std::slice::from_mut(&mut shown.letter)).await;
        let body = STANDARD.decode(&shown.payload_base64).unwrap_or_default();
        let mut mask = self.mask_of(caller, shown.letter.flow_id.into_iter().collect()).await?;
        mask.learn(&body);
        let attempt = |StoredAttempt { attempt, .. }| Attempt { error: mask.text(&attempt.error), ..attempt };
        let stack = shown.history.last().and_then(|last| last.stack.as_deref()).map(|stack| mask.text(stack));
        let detail = DeadLetterDetail {
            service: service.to_owned(),
            letter: masked(shown.letter, &mask),
            attempts: shown.history.into_iter().map(attempt).collect(),
            headers: shown.headers.iter().map(|(name, value)| mask.header(name, value)).collect(),
            body: mask.body(&body),
            behind_count: shown.behind_count,
            can_be_redriven: shown.can_be_redriven,
            masked: mask.is_active(),
        };
        Ok((detail, stack))
    }

    /// Asks a service what an action would do.
    ///
    /// # Errors
    /// When the caller is not an operator, or the service refuses or does not answer.
    pub async fn preview(&self, caller: &Caller, request: &PreviewRequest) -> Result<Preview, Error> {
        caller.require_operator()?;
        if request.ids.is_empty() {
            return Err(Error::invalid("ids", "name at least one dead letter"));
        }
        let question = json!({ "action": request.action, "filter": { "ids": request.ids } });
        self.ask(&request.service, "dead.preview", &question).await
    }

    /// Asks a service to start the action that it previewed.
    ///
    /// # Errors
    /// When the caller is not an operator, gives no reason, or the service refuses or does not answer.
    pub async fn act(&self, caller: &Caller, action: Action, request: &ActionRequest) -> Result<Operation, Error> {
        caller.require_operator()?;
        let ActionRequest { service, token, reason } = request;
        if reason.trim().is_empty() {
            return Err(Error::invalid("reason", "say why, for the service's record"));
        }
        let endpoint = match action {
            Action::Redrive => "dead.redrive",
            Action::Discard => "dead.discard",
        };
        // The id follows from the token, so a form that is sent twice starts one operation.
        let operation_id = envelope::ids::derive_named(*token, "observer", endpoint);
        let order =
            json!({ "token": token, "operation_id": operation_id, "reason": reason.trim(), "who": caller.name });
        let operation: Operation = self.ask(service, endpoint, &order).await?;
        tracing::info!(service, endpoint, %operation_id, who = caller.name, "started an operation");
        Ok(operation)
    }

    /// The progress of an operation.
    ///
    /// # Errors
    /// When the caller is not an operator, there is no such operation, or the service does not answer.
    pub async fn operation(&self, caller: &Caller, service: &str, id: Uuid) -> Result<Operation, Error> {
        caller.require_operator()?;
        self.ask(service, "operation.show", &json!({ "operation_id": id })).await
    }

    pub(super) fn require_nats(&self) -> Result<(), Error> {
        self.is_connected().then_some(()).ok_or_else(|| Error::Unavailable("NATS is down".to_owned()))
    }

    pub(super) async fn ask<A: DeserializeOwned>(
        &self,
        service: &str,
        endpoint: &str,
        request: &Value,
    ) -> Result<A, Error> {
        let service = service_name(service)?;
        self.require_nats()?;
        let reply = self.mesh.control(service, endpoint, request).await.map_err(|error| match error {
            ControlError::Refused { code: 404, description } => Error::NotFound(description),
            ControlError::Refused { code: 400..500, description } => {
                Error::Refused(format!("{service}: {description}"))
            }
            ControlError::Refused { description, .. } => Error::Unavailable(format!("{service}: {description}")),
            ControlError::NoAnswer(why) => Error::Unavailable(format!("{service} does not answer: {why}")),
        })?;
        serde_json::from_value(reply)
            .map_err(|error| Error::Unavailable(format!("the reply of {service} cannot be read: {error}")))
    }
}

fn masked(letter: DeadLetter, mask: &Mask) -> DeadLetter {
    DeadLetter { key: mask.text(&letter.key), error: mask.text(&letter.error), ..letter }
}

fn groups(letters: Vec<(String, DeadLetter)>, mask: &Mask) -> Vec<DeadGroup> {
    let mut groups: BTreeMap<_, Vec<DeadLetter>> = BTreeMap::new();
    for (service, letter) in letters {
        let letter = masked(letter, mask);
        let signature = (service, letter.subscriber.clone(), letter.reason.clone(), flows::signature(&letter.error));
        groups.entry(signature).or_default().push(letter);
    }
    let group =
        |((service, subscriber, reason, error), letters)| DeadGroup { service, subscriber, reason, error, letters };
    let mut groups: Vec<DeadGroup> = groups.into_iter().map(group).collect();
    groups.sort_by_key(|group| Reverse(group.letters.len()));
    groups
}
