//! Tells a flow that has stalled from one that waits. No I/O.
//!
//! A deadline or a cancellation ends a stalled flow cleanly, which hides a join that never fires. So the flow is also explored without
//! them, if its catalogue shows that it needs neither them nor anything else from outside in order to succeed.

use std::collections::BTreeSet;
use std::time::Duration;

use contracts::OutcomeKind;
use contracts::flow::Flow as Declaration;
use replay::{Flow, Services, StoredEvent};

use crate::commands::replay::judge;
use crate::project::catalogue::Catalogue;

/// Whether running subscribers lead from the flow's first event to its success, with no request, timer or other publisher.
pub(super) fn runs_unaided(captured: &Flow, catalogue: &Catalogue, running: &Services) -> bool {
    let Some(declaration) = declaration(captured, catalogue) else { return false };
    let actions = || catalogue.services.iter().flat_map(|entry| &entry.actions);
    let reactions =
        || catalogue.services.iter().filter(|it| running.contains_key(&it.service)).flat_map(|it| &it.reactions);
    let needed = towards_success(declaration, catalogue);
    !needed.is_empty()
        && needed.iter().all(|event| {
            reactions().any(|it| it.emits.contains(event)) && !actions().any(|it| it.emits.contains(event))
        })
}

/// The problems of an undisturbed flow in which nothing more happens, while these events wait and the first is due after a time.
pub(super) fn stall(
    captured: &Flow,
    flow: &Flow,
    catalogue: &Catalogue,
    (waiting, due_in): (&[&StoredEvent], Option<Duration>),
) -> Vec<String> {
    let Some((declaration, timeline)) = declaration(captured, catalogue).zip(judge::declared(flow, catalogue)) else {
        return Vec::new();
    };
    let (needed, name) =
        (towards_success(declaration, catalogue), |it: &StoredEvent| it.metadata().event_type.qualified_name());
    if !timeline.ended_with.is_empty() || waiting.iter().any(|event| needed.contains(&name(event))) {
        return Vec::new();
    }
    let has_succeeded = judge::ends(captured, catalogue).iter().any(|end| !is_setback(end, catalogue));
    let has_setback = flow.events.iter().any(|event| is_setback(&name(event), catalogue));
    let is_late = timeline.expected.iter().any(|open| {
        let mut steps =
            declaration.steps.iter().filter(|it| it.expect == open.expect && open.because_of.contains(&it.after));
        steps.any(|step| due_in.is_none_or(|due_in| step.within < due_in))
    });
    // A capture that did not succeed may be of a participant that never answers, which is what the deadline is for.
    let can_end = |service: &str| declaration.terminal.iter().any(|end| end.split('.').next() == Some(service));
    let all_have_answered = timeline.expected.iter().all(|open| can_end(&open.owner));
    let has_stalled = if has_succeeded { is_late || !has_setback } else { is_late && all_have_answered };
    let stalls = "it stalls here: every event is handled, and only a deadline or a further request ends the flow";
    let problems = [stalls.to_owned()].into_iter().chain(timeline.expected.iter().map(judge::owed));
    problems.filter(|_| has_stalled).collect()
}

fn declaration<'a>(captured: &Flow, catalogue: &'a Catalogue) -> Option<&'a Declaration> {
    let first = captured.events.first()?.metadata().event_type.qualified_name();
    catalogue.flows.iter().find(|flow| flow.entry == first)
}

fn is_setback(event: &str, catalogue: &Catalogue) -> bool {
    let mut outcomes = catalogue.event(event).into_iter().flat_map(|event| &event.outcome);
    outcomes.any(|outcome| matches!(outcome, OutcomeKind::Undo | OutcomeKind::Failure))
}

/// The successful ends, and the events after the entry that can lead to one.
fn towards_success(declaration: &Declaration, catalogue: &Catalogue) -> BTreeSet<String> {
    let mut next = Vec::from_iter(declaration.terminal.iter().filter(|end| !is_setback(end, catalogue)));
    let mut needed = BTreeSet::new();
    while let Some(event) = next.pop() {
        if *event != declaration.entry && needed.insert(event.clone()) {
            let reactions = catalogue.services.iter().flat_map(|entry| &entry.reactions);
            next.extend(reactions.filter(|it| it.emits.contains(event)).map(|it| &it.on));
        }
    }
    needed
}
