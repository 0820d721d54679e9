//! Reports whether order per key holds across the replicas of a service.

use client::broker::Broker;
use protocol::nats::{ACROSS_REPLICAS, ORDER};
use serde_json::Value;

use super::{Check, Finding};

/// `None` for a service with one replica, or without a consumer.
pub(super) async fn check(broker: &Broker, service: &str, replicas: usize) -> Option<Check> {
    if replicas < 2 {
        return None;
    }
    let info = broker.consumer_info(sagamesh::STREAM, service).await.ok()?;
    Some(of_consumer(service, replicas, &info.config))
}

fn of_consumer(service: &str, replicas: usize, config: &Value) -> Check {
    let name = format!("order in {service}");
    if config.as_object().is_some_and(protocol::nats::is_ordered_across_replicas) {
        return Check::ok(name, format!("its consumer divides the keys among {replicas} replicas"));
    }
    if config["priority_policy"] == "pinned_client" {
        return Check::ok(name, "one pinned replica handles all keys");
    }
    let detail = format!("{replicas} replicas can handle a key's events in any order");
    // A team that has chosen this needs no warning.
    if config["metadata"][ORDER].is_string() {
        return Check::ok(name, detail);
    }
    let remedy = format!("add \"{ORDER}\": \"{ACROSS_REPLICAS}\" to its consumer's metadata; see docs/replicas.md");
    Check::warning(Finding::ReplicasUnordered, name, detail, remedy)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_consumer_that_says_nothing_about_order_gets_a_warning() {
        let verdict = |config| {
            let check = json!(of_consumer("mail", 2, &config));
            json!([check["state"], check["finding"]])
        };
        let configs = [
            json!({}),
            json!({ "metadata": { "mesh.order": "across_replicas" } }),
            json!({ "metadata": { "mesh.order": "within_replica" } }),
            json!({ "priority_policy": "pinned_client", "priority_groups": ["one"] }),
        ];
        let ok = || json!(["ok", null]);
        assert_eq!(configs.map(verdict), [json!(["warning", "replicas_unordered"]), ok(), ok(), ok()]);
    }
}
