//! The sweep's schedules in which later events overtake earlier ones.

use super::{Lists, at};
use crate::schedule::{Break, End, Fault, Process, Service};

/// Adds reordering at the commit, the publish and the delivery.
pub(super) fn all(lists: &mut Lists) {
    let mut alone = |name: String, fault| lists.push((name, vec![at(5, fault)]));
    for service in Service::ALL {
        let late = Fault::LateCommits { service, commits: 5, delay_millis: 1_500 };
        alone(format!("commits of {} are late", service.of_shop()), late);
    }
    // Longer than any lease, and than a client's request timeout.
    let minute = Fault::LateCommits { service: Service::Orders, commits: 1, delay_millis: 60_000 };
    alone("a commit is a minute late".to_owned(), minute);
    alone(
        "the stream takes later events of an order and not the first".to_owned(),
        Fault::FirstEventsRefused { millis: 3_000 },
    );
    // Not for orders: while it is disconnected from NATS it publishes nothing, so no events come back for it to consume.
    for service in [Service::Payments, Service::Inventory] {
        alone(format!("{} consumes the events of an order in reverse", service.of_shop()), Fault::Reversed { service });
    }
}

/// Adds faults that strike while the replicas of inventory come and go. It consumes several events of each order.
pub(super) fn across_replicas(lists: &mut Lists) {
    let service = Service::Inventory;
    let process = Process::new(Service::Inventory, 1);
    let faults = [
        ("a backlog", Fault::Link { service, end: End::Nats, how: Break::Refused, millis: 3_000 }),
        ("SIGKILL", Fault::Kill { process }),
        ("a pause", Fault::Pause { process, millis: 8_000 }),
        ("a restart of the broker", Fault::BrokerRestart),
        ("the death of the leading node", Fault::NodeKill { leads: true, millis: 3_000 }),
        ("a failover", Fault::DatabaseFailover { service, millis: 2_000 }),
    ];
    let rescaled = at(5, Fault::Rescaled { service });
    lists.extend(
        faults
            .map(|(name, fault)| (format!("two to four replicas, and {name}"), vec![rescaled.clone(), at(15, fault)])),
    );
}
