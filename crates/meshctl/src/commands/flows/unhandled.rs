//! Finds the deliveries of flows that have failed. The stream does not show them, so a flow with one may look finished.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::time::Duration;

use cli_base::output::say;
use client::broker::Broker;
use client::control::ask;
use client::{dead_letters, services};
use flows::Timeline;
use flows::links::Links;
use futures_util::future::join_all;
use protocol::dead::{Filter, ListRequest, Summary};
use protocol::endpoint::Endpoint;
use protocol::explain::Redrive;
use serde::Serialize;
use uuid::Uuid;

/// A frozen service must not hold up the report that is about to name it.
const DISCOVERED_WITHIN: Duration = Duration::from_secs(2);

/// The most dead letters, and the most blocked deliveries, that the text of a flow lists.
pub(super) const DEAD_LETTERS_SHOWN: usize = 10;

/// The parked and dead deliveries of a whole mesh.
#[derive(Debug, Default)]
pub(super) struct Unhandled {
    pub(super) by_service: BTreeMap<String, Vec<Summary>>,
    /// Services whose dead letters could not be read, or only in part.
    pub(super) uncounted: BTreeSet<String>,
}

impl Unhandled {
    /// Assigns each dead letter to its event's flow. A service knows only the flow that the header names, which may be
    /// the starter of a linked flow. The links know an event by the id of a version, so `flows` decide where they have
    /// the event.
    pub(super) fn assign_to<'a>(&mut self, flows: impl IntoIterator<Item = &'a Timeline>, links: &Links) {
        let mut by_event: HashMap<Uuid, Vec<&mut Summary>> = HashMap::new();
        for letter in self.by_service.values_mut().flatten() {
            letter.flow_id = letter.flow_id.map(|header_flow| links.flow_of_event(header_flow, letter.event_id));
            by_event.entry(letter.event_id).or_default().push(letter);
        }
        for flow in flows {
            for letter in flow.events.iter().filter_map(|event| by_event.remove(&event.occurrence_id)).flatten() {
                letter.flow_id = Some(flow.flow_id);
            }
        }
    }
}

/// A dead letter of one flow.
#[derive(Debug, Serialize)]
pub(super) struct FailedDelivery {
    pub(super) service: String,
    /// Its id in that service, once [`find_ids`] has looked it up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<i64>,
    pub(super) subscriber: String,
    /// `<domain>.<event>`.
    pub(super) event: String,
    pub(super) event_id: Uuid,
    pub(super) key: String,
    pub(super) reason: String,
    pub(super) error: String,
}

/// A redrive in one flow.
#[derive(Debug, Serialize)]
pub(super) struct RedrivenDelivery {
    pub(super) service: String,
    /// `<domain>.<event>`.
    pub(super) event: String,
    #[serde(flatten)]
    pub(super) redrive: Redrive,
}

/// Asks for the ids of the dead letters that are shown, which a service's account of its deliveries does not have.
pub(super) async fn find_ids(broker: &Broker, failed: &mut [FailedDelivery]) {
    for letter in failed.iter_mut().take(DEAD_LETTERS_SHOWN) {
        let filter = Filter {
            event_id: Some(letter.event_id),
            subscriber: Some(letter.subscriber.clone()),
            ..Filter::default()
        };
        let Ok(page) = ask(broker, &letter.service, &ListRequest { filter, ..ListRequest::default() }).await else {
            return;
        };
        letter.id = page.letters.first().map(|found| found.id);
    }
}

/// Best effort: flows are reported even when no service answers.
pub(super) async fn of_mesh(broker: &Broker) -> Unhandled {
    let found = match services::discover_within(broker, BTreeSet::new(), DISCOVERED_WITHIN).await {
        Ok(found) => found,
        Err(error) => {
            say(format_args!("dead letters are not counted: {error:#}"));
            return Unhandled::default();
        }
    };
    let mut unhandled = Unhandled { by_service: BTreeMap::new(), uncounted: found.missing.silent };
    let listing = found.answered.into_iter().filter(|(_, endpoints)| endpoints.contains(Endpoint::DeadList.name()));
    let asked =
        listing.map(|(service, _)| async move { (dead_letters::waiting(broker, &service, None).await, service) });
    for (answer, service) in join_all(asked).await {
        if !answer.as_ref().is_ok_and(|waiting| !waiting.is_cut) {
            unhandled.uncounted.insert(service.clone());
        }
        unhandled.by_service.insert(service, answer.unwrap_or_default().letters);
    }
    unhandled
}

/// The line that names the services whose dead letters are unknown, if there are any.
pub(super) fn uncounted(f: &mut fmt::Formatter<'_>, services: &BTreeSet<String>) -> fmt::Result {
    if services.is_empty() {
        return Ok(());
    }
    let services: Vec<&str> = services.iter().map(String::as_str).collect();
    writeln!(f, "dead letters of {} could not be counted", services.join(", "))
}

impl fmt::Display for FailedDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, subscriber, event, key, reason, error, .. } = self;
        write!(f, "{service}/{subscriber} failed on {} of {key} ({reason}): {error}", flows::display_name(event))
    }
}

impl fmt::Display for RedrivenDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, event, redrive: Redrive { subscriber, attempts, error, outcome, at, who, because, .. } } =
            self;
        write!(f, "{service}/{subscriber} on {}, by {who} at {at} ({because}): {outcome}", flows::display_name(event))?;
        match (attempts, error) {
            (Some(attempt), Some(error)) => write!(f, "; attempt {attempt} had failed: {error}"),
            _ => Ok(()),
        }
    }
}
