//! Processes that survive a fail-point: they go on from it much later, or without their connections.

use super::Lists;
use crate::schedule::{Action, Load, Process, Service};
use crate::sweep::{armed, ordinary_points};

/// Slow, so that orders still come when the armed process has its share of the work, and when it goes on.
pub(super) const LOAD: Load = Load { orders: 30, clients: 6, per_second: 3 };

/// More than three times as long as a delivery may stay unacknowledged, and longer than PostgreSQL keeps the transaction of a
/// silent process: by then the other process has taken everything over.
const STALL_MILLIS: u64 = 35_000;

/// Both, at every point that each service passes in its ordinary work.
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
