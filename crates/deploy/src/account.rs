//! Checks a plan against the NATS account's limits, which shared or hosted servers set.

use client::broker::Broker;
use project::nats::{Config, Declaration};
use protocol::nats::{Violation, limit, text};
use serde_json::{Value, json};

use crate::plan::{Action, AssetKind, Live, Plan};
use crate::rules;

/// Refuses the planned changes that exceed the account's limits. If the server does not report its limits, it enforces them on
/// apply.
pub(crate) async fn check(broker: &Broker, declaration: &Declaration, live: &Live, plan: &mut Plan) {
    let Ok(mut account) = broker.api("INFO", &json!({})).await else { return };
    let server = broker.client.server_info();
    let is_alone = server.jetstream && server.cluster.is_none() && broker.domain().is_none();
    let mut consumers = live.consumers.len() as u64;
    for asset in plan.assets.iter_mut().filter(|asset| asset.action != Action::None) {
        let declared = asset.config_in(declaration);
        let living = asset.config_on(live);
        let mut found = if asset.kind == AssetKind::Consumer {
            consumers += u64::from(living.is_none());
            let limits = &tier(&mut account, &declaration.stream)["limits"];
            consumer(declared, limits, &declaration.stream, living.is_none().then_some(consumers))
        } else {
            stream(declared, living, tier(&mut account, declared))
        };
        if is_alone && limit(declared, "num_replicas") > Some(1) {
            found.push(Violation::new("num_replicas", "is above 1, and the server is in no cluster"));
        }
        for Violation { field, why } in found {
            asset.judge(&field, living, declared, rules::refused(why));
        }
    }
}

/// Selects a stream's limits and usage. An account has either one set, or one tier for each replica count.
fn tier<'a>(account: &'a mut Value, stream: &Config) -> &'a mut Value {
    let name = format!("R{}", limit(stream, "num_replicas").unwrap_or(1));
    if account["tiers"][&name].is_object() { &mut account["tiers"][&name] } else { account }
}

fn most(limits: &Value, name: &str) -> Option<u64> {
    limits[name].as_u64().filter(|most| *most > 0)
}

/// Checks a stream, and adds it to its tier's usage for the checks that follow.
fn stream(declared: &Config, live: Option<&Config>, tier: &mut Value) -> Vec<Violation> {
    let store = if text(declared, "storage") == Some("memory") { "memory" } else { "storage" };
    let limits = tier["limits"].clone();
    let mut add = |name: &str, more: u64| {
        let sum = tier[name].as_u64().unwrap_or_default().saturating_add(more);
        tier[name] = sum.into();
        sum
    };
    let mut found = Vec::new();
    let bytes = limit(declared, "max_bytes");
    if bytes.is_none() && limits["max_bytes_required"] == true {
        found.push(Violation::new("max_bytes", "is required of every stream and bucket by the NATS account"));
    }
    if let Some(most) = most(&limits, &format!("{store}_max_stream_bytes")).filter(|most| bytes > Some(*most)) {
        found.push(Violation::new("max_bytes", format!("is above the {most} bytes that the account allows a stream")));
    }
    let more =
        bytes.unwrap_or_default().saturating_sub(live.and_then(|live| limit(live, "max_bytes")).unwrap_or_default());
    let reserved = add(&format!("reserved_{store}"), more);
    if let Some(most) = most(&limits, &format!("max_{store}")).filter(|most| more > 0 && reserved > *most) {
        found.push(Violation::new("max_bytes", format!("brings the account to {reserved} reserved bytes of {most}")));
    }
    let streams = add("streams", live.is_none().into());
    if let Some(most) = most(&limits, "max_streams").filter(|most| live.is_none() && streams > *most) {
        found.push(Violation::new("name", format!("would be stream {streams} of the {most} that the account allows")));
    }
    found
}

/// Checks a consumer of the stream `events`. For a new consumer, `number` is the consumer count including it.
fn consumer(declared: &Config, limits: &Value, events: &Config, number: Option<u64>) -> Vec<Violation> {
    let mut found = Vec::new();
    if let Some(most) = most(limits, "max_ack_pending").filter(|most| limit(declared, "max_ack_pending") > Some(*most))
    {
        found.push(Violation::new("max_ack_pending", format!("is above the {most} that the account allows")));
    }
    let allowed = most(limits, "max_consumers").into_iter().chain(limit(events, "max_consumers")).min();
    if let Some((number, most)) = number.zip(allowed).filter(|(number, most)| number > most) {
        found.push(Violation::new(
            "name",
            format!("would be consumer {number} of the {most} that max_consumers allows"),
        ));
    }
    found
}
