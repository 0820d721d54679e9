//! Later facts that come before earlier ones, at each step of their way.

use super::{Lists, at};
use crate::schedule::{Fault, Service};

/// At the commit, at the publish, at the delivery.
pub(super) fn all(lists: &mut Lists) {
    let mut alone = |name: String, fault| lists.push((name, vec![at(5, fault)]));
    for service in Service::ALL {
        let late = Fault::LateCommits { service, commits: 5, delay_millis: 1_500 };
        alone(format!("commits of {} are late", service.of_shop()), late);
    }
    // Longer than any lease, and than a customer waits for an answer.
    let minute = Fault::LateCommits { service: Service::Orders, commits: 1, delay_millis: 60_000 };
    alone("a commit is a minute late".to_owned(), minute);
    alone(
        "the stream takes later facts of an order and not the first".to_owned(),
        Fault::FirstFactsRefused { millis: 3_000 },
    );
    // Orders that does not reach NATS says nothing, so that there is nothing for it to hear.
    for service in [Service::Payments, Service::Inventory] {
        alone(format!("{} hears the facts of an order in reverse", service.of_shop()), Fault::Reversed { service });
    }
}
