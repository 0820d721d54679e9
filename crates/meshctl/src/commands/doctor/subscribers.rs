//! Compares the subscribers that a consumer declares with those that its service's replicas have.

use std::collections::BTreeMap;
use std::time::Duration;

use cli_base::clock;
use cli_base::output::Escaped;
use client::broker::Broker;
use client::jetstream::ConsumerInfo;
use client::replicas::Replicas;
use client::{STREAM, dead_letters};
use protocol::nats::{DeclaredSubscriber, awaited_since};

use super::{Check, Finding};

/// How long the keys of a new subscriber may wait for its first replica. The alert `MeshRolloutStalled` allows as much.
const ROLLOUT_MAX: Duration = Duration::from_secs(40);

/// Has nothing to say of a service without a consumer, or of one whose program consumes without the runtime.
pub(super) async fn check(broker: &Broker, service: &str) -> Vec<Check> {
    let Ok(info) = broker.consumer_info(STREAM, service).await else { return Vec::new() };
    let name = format!("subscribers of {service}");
    let replicas = match Replicas::of(broker, service).await {
        Ok(replicas) if replicas.consuming() == 0 => return Vec::new(),
        Ok(replicas) => replicas,
        Err(error) => return vec![Check::skipped(Finding::SubscribersUnknown, name, format!("{error:#}"))],
    };
    let declared = info.subscribers();
    let mut found = vec![undeclared(name, &declared, &replicas)];
    for subscriber in declared.keys() {
        match stalled_for(&info, subscriber).filter(|_| replicas.serving(subscriber) == 0) {
            Some(waited) => found.push(stalled(service, subscriber, waited)),
            None if replicas.having(subscriber) == 0 => found.push(absent(broker, service, subscriber).await),
            None => {}
        }
    }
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

/// For how long a new subscriber has held back its keys, if a rollout should have started it by now.
fn stalled_for(consumer: &ConsumerInfo, subscriber: &str) -> Option<Duration> {
    let now = consumer.ts.unwrap_or_else(clock::now).as_offset();
    awaited_since(consumer.config.as_object()?, subscriber, now).filter(|waited| *waited > ROLLOUT_MAX)
}

fn stalled(service: &str, subscriber: &str, waited: Duration) -> Check {
    let detail = format!(
        "a rollout declared it {} s ago, and no ready replica has it; each key that has an event for it waits",
        waited.as_secs()
    );
    let remedy = "if the new build does not start, a rollback frees the keys: run `helm rollback RELEASE REVISION`, or \
                  `meshctl streams apply` with the files of the running build";
    Check::failed(Finding::RolloutStalled, format!("subscriber {service}/{}", Escaped(subscriber)), detail, remedy)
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
