//! An operator's wish, and the acts that it means for one flow.

use std::collections::BTreeSet;
use std::sync::Arc;

use jsonschema::Validator;
use protocol::act::{Action, Edit, ListRequest, Timer};
use sagamesh_contracts::Roles;
use uuid::Uuid;

use super::{PlannedAct, Services, Target};
use crate::acts::{self, NextTimer};
use crate::event::display_name;

/// The same kind of act for any number of flows. One service carries it out.
#[derive(Debug, Clone)]
pub struct Wish {
    subject: Subject,
    /// The key of the event or the state, if that is not the flow's own.
    key: Option<String>,
    /// The name under which the tool takes `key`, for the advice in a refusal.
    key_option: &'static str,
    pub(super) contract: Option<Arc<Validator>>,
}

/// The kinds of act. Each becomes an [`Action`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Subject {
    /// Publishes an offered event.
    Publish {
        /// `<domain>.<event>`.
        event: String,
        /// A JSON object, which may lack the key's field.
        body: String,
    },
    /// Makes a scheduled event due now. Without an id, it takes the next one of each key.
    Fire {
        /// `<domain>.<event>`.
        event: String,
        /// The id of the scheduled event.
        event_id: Option<Uuid>,
    },
    /// Cancels a scheduled event, which is chosen in the same way.
    Unschedule {
        /// `<domain>.<event>`.
        event: String,
        /// The id of the scheduled event.
        event_id: Option<Uuid>,
    },
    /// Changes some values of a saga's state.
    Correct {
        /// The service that has the saga.
        service: String,
        /// The saga's name.
        saga: String,
        /// The revision of the state that the operator was shown.
        revision: Option<String>,
        /// The changes, in the order in which they apply.
        changes: Vec<Edit>,
        /// The names of the project's personal fields.
        personal: Vec<String>,
    },
}

/// Why the contract of the event to publish is not known.
#[derive(Debug)]
pub enum OfferError<E> {
    /// The service does not offer the event. The text says which ones it does offer.
    NotOffered(String),
    /// The request has failed.
    Unanswered(E),
}

impl Wish {
    /// A wish about each flow's own key, or about `key`, which the tool takes under the name `key_option`.
    pub fn new(subject: Subject, key: Option<String>, key_option: &'static str) -> Self {
        Self { subject, key, key_option, contract: None }
    }

    /// The service that carries it out.
    pub fn service(&self) -> &str {
        match &self.subject {
            Subject::Publish { event, .. } | Subject::Fire { event, .. } | Subject::Unschedule { event, .. } => {
                Roles::owner(event)
            }
            Subject::Correct { service, .. } => service,
        }
    }

    /// The kind of act with its event or saga. The ids of the acts are derived from this text, so it never changes.
    pub fn purpose(&self) -> String {
        match &self.subject {
            Subject::Publish { event, .. } => format!("publish {event}"),
            Subject::Fire { event, .. } => format!("fire {event}"),
            Subject::Unschedule { event, .. } => format!("unschedule {event}"),
            Subject::Correct { service, saga, .. } => format!("correct {service}/{saga}"),
        }
    }

    /// Whether it is about the flows' [scheduled events](Target::timers).
    pub fn needs_timers(&self) -> bool {
        matches!(self.subject, Subject::Fire { .. } | Subject::Unschedule { .. })
    }

    /// The kinds of these flows, if one event would be published in several kinds. Any key fits an event's contract,
    /// so a filter that is too wide would publish an order's event about a concert.
    pub fn mixed_kinds<'a>(&self, targets: impl IntoIterator<Item = &'a Target>) -> Option<String> {
        let kinds = BTreeSet::from_iter(targets.into_iter().map(|it| it.kind.as_deref().unwrap_or("undeclared")));
        (matches!(self.subject, Subject::Publish { .. }) && kinds.len() > 1).then(|| Vec::from_iter(kinds).join(", "))
    }

    /// Gets the contract of the event to publish, if there is one. It asks the service, because the declarations may be
    /// older than its build.
    ///
    /// # Errors
    /// See [`OfferError`].
    pub async fn read_offer<S: Services>(&mut self, services: &S) -> Result<(), OfferError<S::Error>> {
        let Subject::Publish { event, .. } = &self.subject else { return Ok(()) };
        let service = self.service();
        let choices = services.call(service, &ListRequest { flow_id: Uuid::nil() }).await;
        let offered = choices.map_err(OfferError::Unanswered)?.offered;
        let Some(offer) = offered.iter().find(|offer| offer.event == *event) else {
            let names = Vec::from_iter(offered.iter().map(|offer| display_name(&offer.event)));
            let others = if names.is_empty() { "no event".to_owned() } else { format!("only {}", names.join(", ")) };
            return Err(OfferError::NotOffered(format!(
                "{service} offers {others} to operators; {} needs the mark `offered` in its code",
                display_name(event)
            )));
        };
        self.contract = jsonschema::options().should_validate_formats(true).build(&offer.schema).ok().map(Arc::new);
        Ok(())
    }

    /// The acts for one flow. There is at least one, which may be refused already.
    pub(super) fn plan(&self, operation_id: Uuid, target: &Target) -> Vec<PlannedAct> {
        let planned = |key: &str, action: Result<Action, String>| {
            PlannedAct::new(acts::id(operation_id, target.flow_id, &self.purpose(), key), target, key, action)
        };
        let key = self.key.as_ref().unwrap_or(&target.name);
        let action = match self.subject.clone() {
            Subject::Fire { event, event_id } | Subject::Unschedule { event, event_id } => {
                let on_timer = |NextTimer { timer, later }: NextTimer| {
                    let mut act = planned(&timer.key, Ok(self.on_timer(&timer)));
                    if later > 0 {
                        act.remarks.push(format!("later ones that stay as they are: {later}"));
                    }
                    act
                };
                match self.next_timers(target, &event, event_id) {
                    Ok(next) => return next.into_iter().map(on_timer).collect(),
                    Err(why) => Err(why),
                }
            }
            // A mistyped key would begin a flow, and the id of a flow is no key.
            _ if self.key.is_none() && !target.has_event_about(key) => Err(format!(
                "the stream has no event about this key; if they have expired, name it with {}",
                self.key_option
            )),
            Subject::Publish { event, body } => Ok(Action::Publish { event, key: key.clone(), body }),
            Subject::Correct { saga, revision, changes, personal, .. } => {
                Ok(Action::Correct { saga, key: key.clone(), revision, changes, personal })
            }
        };
        vec![planned(key, action)]
    }

    /// The scheduled events to act on, or why there is none.
    fn next_timers(&self, target: &Target, event: &str, event_id: Option<Uuid>) -> Result<Vec<NextTimer>, String> {
        let mut listed = [target.timers.as_slice(), target.doubtful_timers.as_slice()].concat();
        listed.retain(|timer| event_id.is_none_or(|id| id == timer.event_id));
        let (wanted, others): (Vec<_>, Vec<_>) =
            acts::next_timers(listed, event).into_iter().partition(|next| match &self.key {
                Some(key) => next.timer.key == *key,
                None => target.timers.contains(&next.timer),
            });
        if !wanted.is_empty() {
            return Ok(wanted);
        }
        let name = display_name(event);
        Err(match others.first() {
            Some(other) => format!(
                "{name} is scheduled only about other keys, such as {}; {} names one",
                other.timer.key, self.key_option
            ),
            None if target.events.is_empty() => format!("no {name} is scheduled, and the stream has no such flow"),
            None => format!("no {name} is scheduled"),
        })
    }

    fn on_timer(&self, timer: &Timer) -> Action {
        let Timer { key, event_id, .. } = timer.clone();
        match self.subject {
            Subject::Fire { .. } => Action::Fire { key, event_id },
            _ => Action::Unschedule { key, event_id },
        }
    }
}
