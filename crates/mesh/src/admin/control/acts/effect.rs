//! The effect of each kind of act: checked before its transaction, and then run in it.

use protocol::act::{self, Action, Change, Done, Edit, NewValue, Preview, PreviewedEvent, PreviewedState, Timer};
use sqlx::PgPool;
use uuid::Uuid;

use crate::admin::control::request::Refused;
use crate::base::context::ServiceContext;
use crate::handler::act::correction::{Correction, Stored};
use crate::handler::act::offer::Offer;
use crate::handler::act::{ActRules, edit};
use crate::handler::saga::outline::SagaOutline;
use crate::handler::saga::table;
use crate::handler::tx::Tx;
use crate::handler::tx::untyped::UntypedEvent;
use crate::outbox::schedule::{self, timers};
use crate::outbox::{PublishError, StagedEvent};

/// An action that has passed every check which needs no lock.
pub(super) enum Effect {
    Publish(Box<UntypedEvent>),
    Fire { key: String, event_id: Uuid },
    Unschedule { key: String, event_id: Uuid },
    Correct { correction: Box<Correction>, edits: Vec<Edit>, personal: Vec<String> },
}

impl Effect {
    /// May ask the service's program, so it runs outside the transaction.
    pub(super) async fn prepare(
        pool: &PgPool,
        rules: &ActRules,
        sagas: &[SagaOutline],
        action: &Action,
    ) -> Result<Self, Refused> {
        match action.clone() {
            Action::Publish { event, key, body } => {
                let event = offered(&rules.offers, &event)?.event(&key, &body).await?;
                Ok(Self::Publish(Box::new(event)))
            }
            Action::Fire { key, event_id } => Ok(Self::Fire { key, event_id }),
            Action::Unschedule { key, event_id } => Ok(Self::Unschedule { key, event_id }),
            Action::Correct { saga, key, revision, changes, mut personal } => {
                let Some(saga) = sagas.iter().find(|it| it.name == saga) else {
                    return Err(Refused::NotFound(format!("this service has no saga {saga}")));
                };
                let correction = correction(pool, saga, &key, revision, &changes).await?;
                personal.extend(rules.personal.iter().chain(saga.personal).map(ToString::to_string));
                Ok(Self::Correct { correction: Box::new(correction), edits: changes, personal })
            }
            _ => Err(Refused::Bad("this service does not know that kind of act: upgrade it".to_owned())),
        }
    }

    /// Returns what the record says of the effect, and what a preview shows.
    pub(super) async fn run(self, tx: &mut Tx, context: &ServiceContext) -> Result<(Done, Preview), Refused> {
        let mut preview = Preview::default();
        let done = match self {
            Self::Publish(event) => {
                let name = event.newest.event_type.qualified_name();
                tx.publish_untyped(*event)?;
                preview.events = tx.staged_events().iter().map(previewed).collect();
                let newest = tx.staged_events().last();
                let newest = newest.ok_or_else(|| Refused::Failed("the event was not staged".to_owned()))?;
                Done::Published { event: name, key: newest.key.clone(), event_id: newest.event_id }
            }
            Self::Fire { key, event_id } => {
                check_fires(context, &key)?;
                let Timer { event_id, event, key, due_at } = lock_timer(tx, &key, event_id, &mut preview).await?;
                timers::bring_forward(tx, &key, event_id, None).await?;
                Done::Fired { event, key, event_id, due_at }
            }
            Self::Unschedule { key, event_id } => {
                let Timer { event_id, event, key, due_at } = lock_timer(tx, &key, event_id, &mut preview).await?;
                schedule::remove(tx, &key, event_id).await?;
                Done::Unscheduled { event, key, event_id, due_at }
            }
            Self::Correct { correction, edits, personal } => {
                let saga = correction.saga.name;
                let stored = correction.store(tx).await?.ok_or_else(|| changed(saga, &correction.before.key))?;
                let personal: Vec<&str> = personal.iter().map(String::as_str).collect();
                let changes: Vec<Change> = edits.iter().map(|it| edit::to_change(it, &personal)).collect();
                preview.state = Some(previewed_state(&correction, &stored, &changes));
                preview.scheduled = stored.cancelled;
                let found = edit::describe(&stored.found, &personal);
                Done::Corrected { saga: saga.to_owned(), key: stored.found.key, found, changes }
            }
        };
        Ok((done, preview))
    }
}

/// Whether `done` may be the record of `action`. A record lacks an event's body and personal values.
pub(super) fn is_recorded_as(action: &Action, done: &Done) -> bool {
    match (action, done) {
        (Action::Publish { event, key, .. }, Done::Published { event: recorded, key: recorded_key, .. }) => {
            event == recorded && key.eq_ignore_ascii_case(recorded_key)
        }
        (Action::Fire { event_id, .. }, Done::Fired { event_id: recorded, .. })
        | (Action::Unschedule { event_id, .. }, Done::Unscheduled { event_id: recorded, .. }) => event_id == recorded,
        (Action::Correct { saga, changes: edits, .. }, Done::Corrected { saga: recorded, changes, .. }) => {
            let is_same = |(edit, change): (&Edit, &Change)| {
                change.to == NewValue::Withheld || edit::to_change(edit, &[]) == *change
            };
            saga == recorded && edits.len() == changes.len() && edits.iter().zip(changes).all(is_same)
        }
        _ => false,
    }
}

fn offered<'a>(offers: &'a [Offer], event: &str) -> Result<&'a Offer, Refused> {
    offers.iter().rfind(|offer| offer.event_type().qualified_name() == event).ok_or_else(|| {
        let names: Vec<String> = offers.iter().map(|offer| offer.event_type().qualified_name()).collect();
        let others = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        Refused::NotFound(format!(
            "{event} is not marked `offered` in this build of the service, which offers {others}"
        ))
    })
}

async fn correction(
    pool: &PgPool,
    saga: &SagaOutline,
    key: &str,
    revision: Option<String>,
    edits: &[Edit],
) -> Result<Correction, Refused> {
    let row = table::read_with_end(pool, saga.name, key).await?.map(|(row, _)| row);
    let Some((state, row)) = row.and_then(|row| Some((row.state.clone()?, row))) else {
        return Err(Refused::NotFound(format!("the saga {} has no state for the key {key}", saga.name)));
    };
    if revision.is_some_and(|shown| shown != act::revision(row.version, &state)) {
        return Err(changed(saga.name, key));
    }
    let correction = Correction::new(saga, row, edits).await?;
    if correction.after.json == state {
        return Err(Refused::Bad(format!("the state of the saga {} for {key} has these values already", saga.name)));
    }
    Ok(correction)
}

fn changed(saga: &str, key: &str) -> Refused {
    Refused::Conflict(format!(
        "the state of the saga {saga} for {key} has changed since it was shown: look at it again"
    ))
}

/// Refuses to make an event due that the scheduler would not publish.
fn check_fires(context: &ServiceContext, key: &str) -> Result<(), Refused> {
    let held = context.history.held();
    if held.keys.contains(key) {
        return Err(PublishError::Held { key: key.to_owned() }.into());
    }
    held.unchecked.map_or(Ok(()), |unchecked| Err(Refused::Conflict(unchecked.to_string())))
}

async fn lock_timer(tx: &mut Tx, key: &str, event_id: Uuid, preview: &mut Preview) -> Result<Timer, Refused> {
    let Some(timer) = timers::lock(tx, key, event_id).await? else {
        return Err(Refused::NotFound(format!("the event {event_id} is not scheduled: it was published or cancelled")));
    };
    preview.scheduled.push(timer.clone());
    Ok(timer)
}

fn previewed(event: &StagedEvent) -> PreviewedEvent {
    let body = String::from_utf8_lossy(&event.payload).into_owned();
    PreviewedEvent { event_type: event.event_type.clone(), key: event.key.clone(), body }
}

fn previewed_state(correction: &Correction, stored: &Stored, changes: &[Change]) -> PreviewedState {
    let mut state = PreviewedState::default();
    state.before = stored.found.state.clone().unwrap_or_default();
    state.revision = act::revision(stored.found.version, &state.before);
    state.after = correction.after.json.clone();
    state.had_ended = stored.had_ended;
    state.has_ended = correction.after.has_ended;
    state.is_repeatable = changes.iter().all(|change| change.to != NewValue::Withheld);
    state
}
