//! Compares the subscribers that a consumer declares with those that its service's replicas have.

use std::collections::BTreeMap;

use cli_base::output::Escaped;
use client::broker::Broker;
use client::replicas::Replicas;
use client::{STREAM, dead_letters};
use nats_rules::DeclaredSubscriber;

use super::{Check, Finding, skipped};

/// Has nothing to say of a service without a consumer, or of one whose program consumes without the runtime.
pub(super) async fn check(broker: &Broker, service: &str, has_database: bool) -> Vec<Check> {
    let Ok(info) = broker.consumer_info(STREAM, service).await else { return Vec::new() };
    let name = format!("subscribers of {service}");
    let replicas = match Replicas::of(broker, service).await {
        Ok(replicas) if replicas.consuming() == 0 => return Vec::new(),
        Ok(replicas) => replicas,
        Err(error) => return vec![Check::skipped(Finding::SubscribersUnknown, name, format!("{error:#}"))],
    };
    let declared = info.subscribers();
    let mut found = vec![undeclared(name, &declared, &replicas)];
    for subscriber in declared.keys().filter(|subscriber| replicas.having(subscriber) == 0) {
        found.push(absent(broker, service, subscriber).await);
    }
    // A replica without a database may report only the deliveries of its own subscribers.
    let can_explain = |subscriber: &str| has_database || replicas.having(subscriber) == replicas.consuming();
    found.extend(skipped::check(broker, &info, can_explain).await);
    found
}

fn undeclared(name: String, declared: &BTreeMap<String, DeclaredSubscriber>, replicas: &Replicas) -> Check {
    let mut running = Vec::from_iter(replicas.subscribers());
    running.retain(|subscriber| !declared.contains_key(*subscriber));
    if running.is_empty() {
        return Check::ok(name, "its consumer declares all that run");
    }
    let names = running.join(", ");
    let detail =
        format!("its consumer does not declare {names}, so a replica of another build would skip their events");
    let remedy = "run `meshctl sync`, then `meshctl streams apply` in the project, or upgrade its Helm release";
    Check::warning(Finding::SubscriberUndeclared, name, detail, remedy)
}

async fn absent(broker: &Broker, service: &str, subscriber: &str) -> Check {
    let waiting = match dead_letters::of_subscriber(broker, service, subscriber).await {
        Ok(waiting) => format!("{} deliveries wait", waiting.count()),
        Err(error) => format!("its waiting deliveries cannot be counted: {error}"),
    };
    let subscriber = Escaped(subscriber);
    let remedy = format!(
        "deploy a build that has it, or discard its deliveries with `meshctl subscribers retire {service} {subscriber}`"
    );
    let detail = format!("it is declared, and no running replica has it; {waiting}");
    Check::warning(Finding::SubscriberAbsent, format!("subscriber {service}/{subscriber}"), detail, remedy)
}
