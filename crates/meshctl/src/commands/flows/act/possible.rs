//! The commands with which an operator can act on a flow, for `flows show`.

use std::collections::BTreeSet;

use client::declarations::Declarations;
use flows::{Blocker, Timeline};
use sagamesh_contracts::Roles;

use crate::commands::flows::evidence::Deliveries;
use crate::commands::flows::sagas::ShownSaga;
use crate::commands::flows::unhandled::DEAD_LETTERS_SHOWN;

/// One command line for each of a flow's first dead letters, and for those of other flows that block its keys.
pub(in crate::commands::flows) fn redrives(deliveries: &Deliveries) -> Vec<String> {
    let own = deliveries.failed.iter().filter_map(|failed| Some((&failed.service, failed.id?)));
    let blocked = deliveries.blocked.iter().filter(|it| it.blocked.blocker.why == Blocker::DEAD);
    let blocking = blocked.filter_map(|it| Some((&it.service, it.blocked.blocker.id?)));
    let letters = BTreeSet::from_iter(own.chain(blocking).filter(|(service, _)| is_plain(service)));
    let command = |(service, id)| format!("meshctl dead redrive {service}/{id} --because TEXT");
    letters.into_iter().take(DEAD_LETTERS_SHOWN).map(command).collect()
}

/// One command line for each act that fits the flow. `scheduled` has its scheduled events, as `<domain>.<event>`.
pub(in crate::commands::flows) fn possible<'a>(
    timeline: &Timeline,
    declarations: &Declarations,
    scheduled: impl IntoIterator<Item = &'a str>,
    sagas: &[ShownSaga],
) -> Vec<String> {
    let name = timeline.name();
    let flow = if is_plain(&name) { name.clone() } else { timeline.flow_id.to_string() };
    let mut commands = Vec::new();
    for event in offered(timeline, declarations) {
        commands.push(format!("publish {event} {flow}"));
    }
    for event in BTreeSet::from_iter(scheduled).into_iter().filter(|event| is_plain(event)) {
        commands.push(format!("fire {event} {flow}"));
        commands.push(format!("unschedule {event} {flow}"));
    }
    for ShownSaga { service, saga, key, revision, .. } in
        sagas.iter().filter(|saga| !saga.ended && is_plain(&saga.saga))
    {
        let key = match key {
            key if *key == name => String::new(),
            key if is_plain(key) => format!(" --key {key}"),
            _ => " --key KEY".to_owned(),
        };
        commands.push(format!("correct {flow} --saga {service}/{saga}{key} --revision {revision} --set FIELD=VALUE"));
    }
    commands.into_iter().map(|command| format!("meshctl flows {command} --because TEXT")).collect()
}

/// The offered events of the services that take part. Once the flow has finished, only those that may follow its end.
fn offered<'a>(timeline: &Timeline, declarations: &'a Declarations) -> Vec<&'a String> {
    let roles = &declarations.roles;
    let takes_part = |service: &str| {
        let mut services = declarations.catalogue.services.iter();
        services.any(|entry| entry.service == service && timeline.may_have_scheduled(entry))
    };
    let fits = |event: &&String| !timeline.finished || roles.after_end.contains(*event);
    roles.offered.iter().filter(fits).filter(|event| is_plain(event) && takes_part(Roles::owner(event))).collect()
}

/// Whether a shell, and `meshctl`, take this text as it is. The lines are made to be pasted, and anyone may choose a
/// key.
fn is_plain(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:/@".contains(letter))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_key_that_a_shell_leaves_alone_is_put_into_a_command() {
        for key in ["BK-7", "order:seller_2", "ann@example.org"] {
            assert!(super::is_plain(key), "{key}");
        }
        for key in ["", "--yes", "$(reboot)", "a;b", "a'b", "[masked]", "a*"] {
            assert!(!super::is_plain(key), "{key}");
        }
    }
}
