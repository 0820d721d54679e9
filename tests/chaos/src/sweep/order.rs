//! The sweep's schedules in which later events overtake earlier ones.

use super::{Lists, at};
use crate::schedule::{Fault, Service};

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
        Fault::FirstFactsRefused { millis: 3_000 },
    );
    // Not for orders: while it is disconnected from NATS it publishes nothing, so no events come back for it to consume.
    for service in [Service::Payments, Service::Inventory] {
        alone(format!("{} consumes the events of an order in reverse", service.of_shop()), Fault::Reversed { service });
    }
}
