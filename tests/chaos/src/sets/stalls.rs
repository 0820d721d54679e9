//! Schedules in which a process survives a fail-point, and continues much later or without its connections.

use super::Lists;
use crate::schedule::{Action, Load, Process, Service};
use crate::sweep::{armed, ordinary_points};

/// A slow load, so that orders still arrive when the armed process gets its share of the work, and when it resumes.
pub(super) const LOAD: Load = Load { orders: 30, clients: 6, per_second: 3 };

/// More than three acknowledgement timeouts, and longer than PostgreSQL keeps an idle transaction open. By then the other
/// replica has taken over all the work.
const STALL_MILLIS: u64 = 35_000;

/// A pause and a loss of connections, at every fail-point that each service reaches in normal operation.
pub(super) fn all() -> Lists {
    let fates =
        [("stands still", Action::Stop { millis: STALL_MILLIS }), ("is cut off", Action::CutOff { millis: 3_000 })];
    let mut lists = Vec::new();
    for service in Service::ALL {
        for point in ordinary_points() {
            lists.extend(fates.map(|(fate, action)| {
                (
                    format!("{} {fate} at {point}", service.of_shop()),
                    vec![armed(Process::new(service, 0), point, 2, action)],
                )
            }));
        }
    }
    lists
}
