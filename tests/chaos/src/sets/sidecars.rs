//! Schedules in which the sidecar of a program on a library is killed or paused, while the program goes on.

use super::Lists;
use crate::generate::LIBRARY_CLIENTS;
use crate::schedule::{Fault, Load, Process, Service};
use crate::sweep::at;

pub(super) const LOAD: Load = Load { orders: 150, clients: LIBRARY_CLIENTS, per_second: 30 };

/// Longer than the wait for an acknowledgement, so that the other replica takes over.
const PAUSE_MILLIS: u64 = 12_000;

pub(super) fn all() -> Lists {
    let process = Process::new(Service::Payments, 0);
    let faults = [Fault::SidecarKill { process }, Fault::SidecarPause { process, millis: PAUSE_MILLIS }];
    faults.into_iter().map(|fault| (fault.to_string(), vec![at(LOAD.orders / 2, fault)])).collect()
}
