//! Evaluates a flow against its declaration.

use replay::{Flow, Services};

use crate::base::clock;
use crate::commands::flows::fact::{StoredFact, spoken};
use crate::commands::flows::progress::Expected;
use crate::commands::flows::timeline::Timeline;
use crate::project::catalogue::Catalogue;

/// How the [`state`] of a finished flow begins.
pub(super) const FINISHED_WITH: &str = "finished with ";

/// The timeline of a flow that a declaration covers.
pub(crate) fn declared(flow: &Flow, catalogue: &Catalogue) -> Option<Timeline> {
    let events = flow.events.iter().zip(1..);
    let events = events.filter_map(|(event, sequence)| StoredFact::new(sequence, event.stored_at(), event.raw()).ok());
    Timeline::new(flow.id, events.collect(), &catalogue.flows, clock::now()).filter(|timeline| timeline.kind.is_some())
}

fn names(events: &[String], word: &str) -> String {
    events.iter().map(|event| spoken(event)).collect::<Vec<_>>().join(word)
}

pub(crate) fn owed(step: &Expected) -> String {
    format!("{} owes {}, because of {}", step.owner, names(&step.expect, " or "), names(&step.because_of, " and "))
}

/// Summarises the flow's state in a few words; `None` for an undeclared flow.
pub(crate) fn state(flow: &Flow, catalogue: &Catalogue) -> Option<String> {
    let timeline = declared(flow, catalogue)?;
    Some(if timeline.finished {
        format!("{FINISHED_WITH}{}", names(&timeline.ended_with, " and "))
    } else {
        "not finished".to_owned()
    })
}

/// The terminal events that the flow has, as `<domain>.<event>`.
pub(crate) fn ends(flow: &Flow, catalogue: &Catalogue) -> Vec<String> {
    declared(flow, catalogue).map(|timeline| timeline.ended_with).unwrap_or_default()
}

/// Lists the reasons why a run that departs from its capture failed.
pub(crate) fn problems(captured: &Flow, replayed: &Flow, catalogue: &Catalogue, services: &Services) -> Vec<String> {
    let mut problems = Vec::new();
    for delivery in replayed.deliveries.iter().filter(|delivery| delivery.ending.is_failure()) {
        let event = replayed.events.iter().find(|event| event.occurrence() == delivery.event);
        let event = event.map(|event| event.metadata().event_type.to_string()).unwrap_or_default();
        let error = delivery.error.as_ref().map(|error| format!(": {error:?}")).unwrap_or_default();
        problems.push(format!("{}/{} with {event}: {delivery}{error}", delivery.service, delivery.subscriber));
    }
    if replayed.events.is_empty() {
        problems.push("it has no event".to_owned());
    }
    let Some(timeline) = declared(replayed, catalogue) else { return problems };
    // Captured events of a service that is not running cannot adapt to a flow that takes another path, so the end may be missing.
    let all_run = captured.events.iter().all(|event| services.contains_key(event.service()));
    let steps = timeline.expected.iter().filter(|step| all_run || services.contains_key(&step.owner));
    problems.extend(steps.map(owed));
    match timeline.ended_with.len() {
        0 if all_run => problems.push("it has no terminal event".to_owned()),
        2.. if all_run => {
            problems.push(format!("it ended in more than one way: {}", names(&timeline.ended_with, ", ")));
        }
        _ => {}
    }
    problems
}

/// Whether a declaration defines how the flow must end.
pub(super) fn is_declared(flow: &Flow, catalogue: &Catalogue) -> bool {
    declared(flow, catalogue).is_some()
}
