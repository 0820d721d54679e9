//! Previews, starts and follows the redrives and discards of dead letters.

use std::time::Duration;

use protocol::View;
use protocol::dead::{self, Filter, LIMIT_MAX, ListRequest};
use protocol::history::Subject;
use protocol::operation::{self, ShowRequest, Start, StartRequest};
use tokio::time::Instant;
use uuid::Uuid;

use super::dead::{Page, digest};
use super::reason;
use crate::access::Caller;
use crate::error::Error;
use crate::state::Observer;
use crate::view::{
    Action, ActionRequest, GroupSelection, LetterAct, Operation, OperationMember, Preview, PreviewRequest,
};

/// The most dead letters that a service takes into one operation.
const SELECTED_MAX: usize = 10_000;
/// How long the members of a group are looked for among a subscriber's other dead letters.
const SEARCH_WITHIN: Duration = Duration::from_secs(30);
const MEMBERS_SHOWN: usize = 20;

impl View for Preview {
    type Of = dead::Preview;
}

impl View for Operation {
    type Of = operation::Progress;
}

impl From<Action> for operation::Action {
    fn from(action: Action) -> Self {
        match action {
            Action::Redrive => Self::Redrive,
            Action::Discard => Self::Discard,
        }
    }
}

impl Observer {
    /// Asks a service what an action would do.
    ///
    /// # Errors
    /// When the caller is not an operator, or the service refuses or does not answer.
    pub async fn preview(&self, caller: &Caller, request: &PreviewRequest) -> Result<Preview, Error> {
        caller.require_operator()?;
        let (ids, has_more) = match (&request.group, request.ids.is_empty()) {
            (Some(group), true) => self.members_of(&request.service, group).await?,
            (None, false) => (request.ids.clone(), false),
            _ => return Err(Error::invalid("ids", "name at least one dead letter, or else a `group`")),
        };
        let selected = ids.len() as u64;
        let filter = Filter { ids: Some(ids), ..Filter::default() };
        let question = dead::PreviewRequest { action: request.action.into(), filter };
        let mut preview: Preview = self.ask_as(&request.service, &question).await?;
        if preview.more {
            // The service counts the ids beyond its limit as settled.
            preview.already_settled = 0;
        }
        Ok(Preview { selected, more: preview.more || has_more, ..preview })
    }

    /// The dead letters of a group, newest first, and whether it may have more. A service cannot select by error.
    async fn members_of(&self, service: &str, group: &GroupSelection) -> Result<(Vec<i64>, bool), Error> {
        let (flow, header_flows) = self.flow_filter(group.flow.as_deref()).await?;
        let deadline = Instant::now() + SEARCH_WITHIN;
        let mut ids = Vec::new();
        for header_flow in header_flows {
            let filter = Filter {
                subscriber: Some(group.subscriber.clone()),
                reason: Some(group.reason.clone()),
                flow: header_flow,
                ..Filter::default()
            };
            let mut request = ListRequest { filter, limit: Some(LIMIT_MAX), cursor: None };
            loop {
                let Page { mut letters, next_cursor } = self.ask_as(service, &request).await?;
                letters.retain(|letter| digest(&letter.error) == group.digest);
                if flow.is_some() {
                    self.place(&mut letters).await;
                    letters.retain(|letter| letter.flow_id == flow);
                }
                ids.extend(letters.iter().map(|letter| letter.id));
                if ids.len() > SELECTED_MAX || next_cursor.is_some() && Instant::now() > deadline {
                    ids.truncate(SELECTED_MAX);
                    return Ok((ids, true));
                }
                request.cursor = next_cursor;
                if next_cursor.is_none() {
                    break;
                }
            }
        }
        Ok((ids, false))
    }

    /// Asks a service to start the action that it previewed.
    ///
    /// # Errors
    /// When the caller is not an operator, gives no reason, or the service refuses or does not answer.
    pub async fn act(&self, caller: &Caller, action: Action, request: &ActionRequest) -> Result<Operation, Error> {
        caller.require_operator()?;
        let ActionRequest { service, token, .. } = request;
        let reason = reason::required(&request.reason)?;
        let action = operation::Action::from(action);
        let endpoint = action.endpoint().name();
        // The id follows from the token, so a form that is sent twice starts one operation.
        let operation_id = envelope::ids::derive_named(*token, "observer", endpoint);
        let order = StartRequest {
            token: *token,
            operation_id,
            reason: reason.to_owned(),
            who: caller.name.clone(),
            rate_per_second: None,
        };
        let operation: Operation = self.ask_as(service, &Start { action, request: order }).await?;
        tracing::info!(service, endpoint, %operation_id, who = caller.name, "started an operation");
        Ok(operation)
    }

    /// The progress of an operation.
    ///
    /// # Errors
    /// When the caller is not an operator, there is no such operation, or the service does not answer.
    pub async fn operation(&self, caller: &Caller, service: &str, id: Uuid) -> Result<Operation, Error> {
        caller.require_operator()?;
        let operation: Operation = self.ask_as(service, &ShowRequest { operation_id: id }).await?;
        let mut acts = self.history(service, Subject::Operation(id)).await?;
        acts.truncate(MEMBERS_SHOWN);
        let rows = self.events_of(&acts).await;
        let events = Vec::from_iter(rows.iter().filter_map(|row| Some((row.flow_id, row.metadata()?))));
        let member = |act: LetterAct| {
            let event = events.iter().find(|(_, metadata)| metadata.id == act.event_id);
            Some(OperationMember {
                id: act.id?,
                outcome: act.outcome,
                flow_id: event.map(|(flow_id, _)| *flow_id),
                key: event.map(|(_, metadata)| metadata.key.clone()),
            })
        };
        Ok(Operation { members: acts.into_iter().filter_map(member).collect(), ..operation })
    }
}
