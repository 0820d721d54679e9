//! Checks that every event follows its cause in the stream, and belongs to the same flow.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::stream::Events;
use super::{Check, Stored};

pub(super) fn check(events: &Events<'_>) -> Check {
    let mut check = Check::new("causality");
    let mut earlier: BTreeMap<Uuid, &Stored> = BTreeMap::new();
    for event in &events.first {
        check.item();
        let name = || format!("{} of order {} (message {})", event.kind(), event.key(), event.sequence);
        check.ensure(event.flow().is_some_and(|flow| flow.to_string() == event.key()), || {
            format!("{} does not belong to the flow of its order", name())
        });
        match event.cause() {
            None => check.ensure(event.service() == "orders" && event.hops() == Some(0), || {
                format!("{} has no cause and does not come from a customer's request", name())
            }),
            Some(cause) => match earlier.get(&cause) {
                None => check.violated(format!("the cause {cause} of {} is not in the stream before it", name())),
                Some(cause) => check
                    .ensure(cause.flow() == event.flow() && event.hops() == cause.hops().map(|hops| hops + 1), || {
                        format!("{} does not follow from {} in its own flow", name(), cause.kind())
                    }),
            },
        }
        if let Some(id) = event.id() {
            earlier.insert(id, event);
        }
    }
    check
}
