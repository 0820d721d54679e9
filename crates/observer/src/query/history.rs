//! Operators' redrives and discards of dead letters. A redrive removes its dead letter, so only this history still knows it.

use std::time::Duration;

use protocol::dead::Summary;
use protocol::explain::Redrive;
use protocol::history::{Entry, History, HistoryRequest, Subject};
use tokio::time::timeout;
use uuid::Uuid;

use super::mask::Mask;
use crate::access::Caller;
use crate::error::Error;
use crate::state::Observer;
use crate::store::Row;
use crate::view::{DeadLetter, DeadLetterDetail, LetterAct, Time};

/// The pages of dead letters also work while the observer's database is down.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

impl Observer {
    /// The latest operation first.
    pub(super) async fn history(&self, service: &str, subject: Subject) -> Result<Vec<LetterAct>, Error> {
        let History { entries } = self.ask(service, &HistoryRequest { history_of: subject }).await?;
        Ok(entries.into_iter().map(|entry| of_entry(service, entry)).collect())
    }

    /// The observer's own copies of the events of these acts, as far as it can read them.
    pub(super) async fn events_of(&self, acts: &[LetterAct]) -> Vec<Row> {
        let ids: Vec<Uuid> = acts.iter().map(|act| act.event_id).collect();
        timeout(READ_TIMEOUT, self.store.events(&ids)).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// A dead letter that its service no longer has, from its acts, which are oldest first. `None` if there is no act.
    pub(super) async fn former_letter(
        &self,
        caller: &Caller,
        id: i64,
        acts: Vec<LetterAct>,
    ) -> Result<Option<DeadLetterDetail>, Error> {
        let Some(last) = acts.last().cloned() else { return Ok(None) };
        let row = self.events_of(std::slice::from_ref(&last)).await.pop();
        let metadata = row.as_ref().and_then(Row::metadata);
        let flow_id = row.as_ref().map(|row| row.flow_id);
        let mask = self.mask_of(caller, flow_id.into_iter().collect()).await?;
        let mut acts: Vec<LetterAct> = acts.into_iter().map(|act| masked_act(act, &mask)).collect();
        if mask.is_active() && row.is_none() {
            // Without the event, the personal values that an error quotes cannot be found.
            acts.iter_mut().for_each(|act| act.error = None);
        }
        let letter = DeadLetter {
            id,
            subscriber: last.subscriber,
            event_id: last.event_id,
            event_type: metadata.as_ref().map(|metadata| metadata.event_type.to_string()).unwrap_or_default(),
            key: metadata.map(|metadata| mask.text(&metadata.key)).unwrap_or_default(),
            flow_id,
            state: if last.outcome == "redriven" { "redriven" } else { "settled" }.to_owned(),
            reason: String::new(),
            error: acts.last().and_then(|act| act.error.clone()).unwrap_or_default(),
            attempts: last.failed_attempts.unwrap_or_default(),
            since: last.at.0.to_string(),
            discarded_at: None,
            discarded_by: None,
            discard_reason: None,
        };
        Ok(Some(DeadLetterDetail {
            service: last.service,
            letter,
            attempts: Vec::new(),
            headers: row.iter().flat_map(Row::headers).map(|(name, value)| mask.header(name, value)).collect(),
            body: row.map(|row| mask.body(&row.body)).unwrap_or_default(),
            behind_count: 0,
            can_be_redriven: false,
            masked: mask.is_active(),
            paused: false,
            acts,
        }))
    }
}

pub(super) fn masked_act(act: LetterAct, mask: &Mask) -> LetterAct {
    LetterAct {
        error: act.error.as_deref().map(|error| mask.text(error)),
        who: mask.text(&act.who),
        reason: mask.text(&act.reason),
        ..act
    }
}

fn of_entry(service: &str, entry: Entry) -> LetterAct {
    let Entry { id, event_id, subscriber, attempts, error, outcome, at, who, because } = entry;
    let redrive = Redrive { event_id, subscriber, attempts, error, outcome, at, who, because };
    LetterAct { id: Some(id), ..of_redrive(service, redrive) }
}

pub(super) fn of_redrive(service: &str, redrive: Redrive) -> LetterAct {
    LetterAct {
        service: service.to_owned(),
        id: None,
        subscriber: redrive.subscriber,
        event_id: redrive.event_id,
        failed_attempts: redrive.attempts.map(i32::unsigned_abs),
        error: redrive.error,
        outcome: redrive.outcome,
        at: Time(redrive.at),
        who: redrive.who,
        reason: redrive.because,
    }
}

/// The discard that a dead letter records, if it is discarded.
pub(super) fn of_discarded(service: &str, letter: Summary) -> Option<LetterAct> {
    Some(LetterAct {
        service: service.to_owned(),
        id: Some(letter.id),
        subscriber: letter.subscriber,
        event_id: letter.event_id,
        failed_attempts: Some(letter.attempts.unsigned_abs()),
        error: Some(letter.detail),
        outcome: letter.state,
        at: Time(letter.discarded_at?.into()),
        who: letter.discarded_by?,
        reason: letter.discard_reason?,
    })
}
