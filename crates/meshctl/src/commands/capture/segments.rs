//! Joins a service's answers for the segments of a flow that no single message can carry, such as a chain of renewals. No I/O.

use std::collections::HashSet;

use capture::protocol::{CaptureReply, Part};
use capture::state::Sections;
use serde_json::Value;

/// The lists of a captured table.
const LISTS: [&str; 2] = ["mesh.rows", "mesh.steps"];

/// Joins the answers for two consecutive segments of one flow.
pub(super) fn join(mut first: CaptureReply, second: CaptureReply) -> CaptureReply {
    for (part, Part { state, state_error, deliveries, published, .. }) in first.flows.iter_mut().zip(second.flows) {
        let (state, is_whole) = join_states([part.state.take(), state]);
        let too_long = (!is_whole).then(|| "the flow is too long for one call of `Replay::export`".to_owned());
        part.state = state;
        part.state_error = part.state_error.take().or(state_error).or(too_long);
        let mut delivered = HashSet::new();
        let mut listed = HashSet::new();
        part.deliveries.extend(deliveries);
        part.deliveries.retain(|(it, _)| delivered.insert((it.event, it.subscriber.clone())));
        part.published.extend(published);
        part.published.retain(|it| listed.insert(it.id));
    }
    first
}

/// Concatenates the runtime's lists. A service's own state is opaque, so it is left out, and the second value is then false.
fn join_states(states: [Option<Value>; 2]) -> (Option<Value>, bool) {
    let [mut first, second] = states.map(Sections::of);
    let is_whole = first.own.take().is_none() && second.own.is_none();
    first.requests.extend(second.requests);
    first.calls.extend(second.calls);
    first.sagas.extend(second.sagas);
    first.failures.extend(second.failures);
    // Both segments list the same tables, and may have selected the same rows.
    for (table, more) in first.tables.iter_mut().zip(&second.tables) {
        for list in LISTS {
            if let (Some(Value::Array(items)), Value::Array(more)) = (table.get_mut(list), &more[list]) {
                items.retain(|item| !more.contains(item));
                items.extend_from_slice(more);
            }
        }
    }
    (first.into_state(), is_whole)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_runtimes_lists_are_concatenated_and_an_own_state_is_reported_missing() {
        let both = |sagas: Value| Some(json!({ "mesh.calls": [7], "mesh.state": { "mesh.sagas": sagas } }));
        assert_eq!(join_states([Some(json!({ "mesh.sagas": [1] })), both(json!([2]))]), (both(json!([1, 2])), true));
        assert_eq!(join_states([None, Some(json!({ "stock": 3 }))]), (None, false));
    }
}
