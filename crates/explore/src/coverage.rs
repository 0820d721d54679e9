//! Works out which checks a search has made, and why it could not make the others. No I/O.

use std::collections::BTreeSet;

use capture::{Flow, StoredEvent};
use flows::display_name;
use flows::graph::{Graph, Reactions};
use sagamesh_contracts::Roles;
use sandbox::teams::{self, Names};

use crate::checklist::{Check, Coverage};
use crate::checks::{Checks, Undone};
use crate::explorer::{End, Reached, Standstills};
use crate::runner::Runner;
use crate::settings::FILE;

const NO_WHOLE_ORDER: &str = "no interleaving ran to its end";
const NO_KIND: &str = "a flow has no event that is marked `entry`, or none that is marked `end`";

/// The checks that look at standstills.
pub(crate) fn of_standstills(standstills: &Standstills, reached: &Reached, roles: &Graph, coverage: &mut Coverage) {
    let reason = match &standstills.ended_by {
        Some(limit) => format!("{limit} ended the search for standstills; raise --budget, or explore a smaller flow"),
        None if standstills.nodes.is_empty() => format!(
            "no interleaving got to a point at which every event is handled; fix the step that fails, or list the missing result \
             under `calls` in {FILE}"
        ),
        None => return,
    };
    coverage.skipped(Check::Stalls, &reason);
    for name in &reached.scheduled {
        coverage.skipped(if roles.recurring.contains(name) { Check::Renewals } else { Check::Deadlines }, &reason);
    }
}

/// The checks that compare the rows at the ends of a search that had this many `orders`.
pub(crate) fn of_ends(ends: &[End], orders: u64, reached: &Reached, coverage: &mut Coverage) {
    coverage.made_if(Check::SameRows, !ends.is_empty() && orders > reached.distinct_outcomes);
    coverage.made_if(Check::RestoredRows, ends.iter().any(|end| end.undone != Undone::No));
    if ends.is_empty() {
        for check in [Check::SameRows, Check::RestoredRows] {
            coverage.skipped(check, "no interleaving ran to its end without a failure");
        }
    }
}

/// The checks of each step, and those at the end of each interleaving.
pub(crate) fn of_flow(flow: &Flow, checks: &Checks, runner: &Runner, reached: &Reached, coverage: &mut Coverage) {
    reached.failed_checks.iter().for_each(|check| coverage.found(*check, true));
    coverage.made_if(Check::Handlers, runner.steps_run > 0);
    coverage.made_if(Check::Duplicates, !reached.subscribers.is_empty());
    for entry in checks.judge.catalogue.services.iter().filter(|it| checks.services.contains(&it.service)) {
        let is_absent = !runner.services.contains_key(&entry.service);
        for reaction in entry.reactions.iter().filter(|reaction| is_absent && reached.events.contains(&reaction.on)) {
            let reason = format!("{} was left out, for lack of a database or of the runtime", entry.service);
            // A subscriber that publishes nothing, such as a mailer, cannot change the course of a flow.
            if reaction.emits.is_empty() {
                coverage.note(Check::Handlers, reason);
            } else {
                coverage.skipped(Check::Handlers, reason);
            }
        }
    }
    for publisher in runner.not_redone.iter().filter(|name| runner.services.contains_key(Roles::owner(name))) {
        coverage.skipped(Check::Handlers, format!("the request of {publisher} is not recorded, and cannot run again"));
    }

    let has_kind = !checks.judge.flows(flow).is_empty();
    let has_effects = checks.roles.effects.keys().any(|effect| reached.events.contains(effect));
    coverage.made_if(Check::Undos, has_effects);
    coverage.made_if(Check::Ends, reached.has_whole_order);
    coverage.made_if(Check::Sql, checks.has_queries() && reached.has_whole_order);
    if checks.has_queries() && !reached.has_whole_order {
        coverage.skipped(Check::Sql, NO_WHOLE_ORDER);
    }
    of_absent_teams(flow, checks, reached, coverage);
    if checks.is_led_by_others(flow) {
        return;
    }
    if !has_kind {
        coverage.skipped(Check::Ends, NO_KIND);
    } else if !reached.has_whole_order && (reached.recurring.is_empty() || !reached.ends.is_empty()) {
        coverage.skipped(Check::Ends, NO_WHOLE_ORDER);
    }
    if has_effects && !has_kind {
        coverage.skipped(Check::Undos, NO_KIND);
    }
    let publishers = BTreeSet::from_iter(flow.events.iter().map(StoredEvent::service));
    for service in publishers.into_iter().filter(|service| !runner.services.contains_key(*service)) {
        coverage
            .skipped(Check::Ends, format!("the events of {service} come from the capture, so an end may be missing"));
    }
}

/// The checks that need the services of other teams. They count as skipped where this project's flow depends on those services.
fn of_absent_teams(flow: &Flow, checks: &Checks, reached: &Reached, coverage: &mut Coverage) {
    let teams = &checks.judge.teams;
    let mut events = &teams::events_of(flow) | &reached.events;
    for external in flow.events.iter().map(StoredEvent::metadata).filter(|it| teams::is_of_no_team(it)) {
        events.remove(&external.event_type.qualified_name());
    }
    let with_effects = teams.with_effects(&events);
    let involved = &teams.involved(&events) | &with_effects;
    if involved.is_empty() {
        return;
    }
    let mut left = vec![Check::Undos, Check::SameRows, Check::RestoredRows, Check::Deadlines, Check::Renewals];
    left.retain(|check| !coverage.is_made(*check));
    if !with_effects.is_empty() {
        left.push(Check::Undos);
    }
    if checks.is_led_by_others(flow) {
        left.extend([Check::Ends, Check::Undos, Check::Stalls]);
    } else {
        let awaited = teams.awaited(&events);
        let publishers = Names::from_iter(events.iter().map(|event| Roles::owner(event).to_owned()));
        let for_ends = &(&publishers & &involved) | &awaited;
        let for_undos = Names::from_iter(with_effects.into_iter().filter(|it| teams.listens_to(it)));
        for (check, services) in [(Check::Ends, for_ends), (Check::Undos, for_undos), (Check::Stalls, awaited)] {
            if !services.is_empty() {
                coverage.skipped(check, teams::needs(&services));
                left.retain(|other| *other != check);
            }
        }
    }
    for check in left {
        coverage.leave_to_others(check, teams::needs(&involved));
    }
}

/// A search that a limit has ended cannot tell whether the checks that it has not made were needed.
pub(crate) fn of_early_end(limit: &str, roles: &Graph, coverage: &mut Coverage) {
    let of_effects = [Check::Undos, Check::RestoredRows].into_iter().filter(|_| !roles.effects.is_empty());
    for check in [Check::Ends, Check::SameRows].into_iter().chain(of_effects) {
        if !coverage.is_made(check) {
            coverage.skipped(check, format!("{limit} ended the search first"));
        }
    }
}

/// The project's rules of sequence. `flows` has the events that the interleavings of each flow have published.
pub(crate) fn of_rules(rules: &Reactions, flows: &[&BTreeSet<String>], coverage: &mut Coverage) {
    for (first, later) in rules.iter().flat_map(|(first, all)| all.iter().map(move |later| (first, later))) {
        if flows.iter().any(|events| events.contains(first) && events.contains(later)) {
            coverage.made(Check::Before);
        } else {
            let reason = format!("no flow has both {} and {}", display_name(first), display_name(later));
            coverage.skipped(Check::Before, reason);
        }
    }
}
