//! Finds the event that an operator has named.

use std::collections::BTreeSet;

use cli_base::outcome::Failure;
use flows::display_name;
use sagamesh_contracts::catalogue::ServiceEntry;

/// The `<domain>.<event>` of the catalogue's event that is named so, or like `OrderCancelled`.
pub(super) fn resolve(name: &str, services: &[ServiceEntry]) -> anyhow::Result<String> {
    let events = services.iter().flat_map(|entry| &entry.events).map(|event| event.event_type.qualified_name());
    let matching: BTreeSet<String> = events.filter(|event| event == name || display_name(event) == name).collect();
    match Vec::from_iter(matching).as_slice() {
        [event] => Ok(event.clone()),
        [] => Err(Failure::usage(format!(
            "no service publishes an event {name:?}; `meshctl flows show KEY` lists what an operator can do"
        ))),
        several => Err(Failure::usage(format!("several events are named {name}: write {}", several.join(" or ")))),
    }
}
