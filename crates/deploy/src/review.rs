//! Completes a plan with the checks that need the server: how much the streams hold, and which limits apply.

use cli_base::clock;
use client::broker::{Broker, RequestError};
use client::jetstream::StreamInfo;
use envelope::Timestamp;
use project::nats::{Config, Declaration};
use protocol::nats::{limit, text};
use serde_json::json;

use crate::account;
use crate::plan::{Action, AssetKind, AssetPlan, Live, Plan};
use crate::rules::{self, Verdict};

/// Consumer fields that a server may limit without reporting the limit, each with the error code for too high a value. An
/// omitted field defaults to the limit.
const LIMITED: [(&str, u64); 2] = [("max_ack_pending", 10_121), ("max_batch", 10_125)];

/// Compares a normalised declaration with the server.
pub(crate) async fn plan(broker: &Broker, declaration: &Declaration, live: &Live) -> anyhow::Result<Plan> {
    let mut plan = Plan::new(declaration, live);
    // The server validates against the stream's current `consumer_limits`, so probe only if those do not change.
    let stream = declaration.stream_name();
    let can_try = live.stream.as_ref().is_some_and(|live| {
        let most =
            |config: &Config| config.get("consumer_limits").and_then(|limits| limits["max_ack_pending"].as_u64());
        most(live) == most(&declaration.stream)
    });
    for asset in &mut plan.assets {
        if asset.kind == AssetKind::Consumer {
            let declared = &declaration.consumers[&asset.name];
            pause(asset, declared, live.consumers.get(&asset.name));
            if can_try && asset.action != Action::None {
                hidden_limits(broker, stream, asset, declared).await;
            }
        } else if asset.changes.iter().any(|change| rules::tightens(&change.verdict)) {
            tighter_limits(broker, asset).await?;
        }
    }
    if plan.changes_anything() {
        account::check(broker, declaration, live, &mut plan).await;
    }
    Ok(plan)
}

/// Reviews `pause_until`. A pause is an operator's action, not drift: an update neither sets nor ends it.
fn pause(asset: &mut AssetPlan, declared: &Config, live: Option<&Config>) {
    const FIELD: &str = "pause_until";
    let Some(live) = live else { return };
    let ahead = |config| Timestamp::from_rfc3339(text(config, FIELD)?).ok().filter(|end| *end > clock::now());
    let verdict = match (ahead(declared), ahead(live)) {
        (wanted @ Some(_), paused) if wanted != paused => {
            rules::refused("an update does not pause a consumer; `nats consumer pause` does")
        }
        (_, Some(_)) => rules::note("nothing is delivered until then; `nats consumer resume` ends the pause"),
        _ => return,
    };
    asset.judge(FIELD, Some(live), declared, verdict);
}

async fn hidden_limits(broker: &Broker, stream: &str, asset: &mut AssetPlan, declared: &Config) {
    for (field, too_high) in LIMITED {
        let live = asset.changes.iter().find(|change| change.field == field).and_then(|change| change.live.as_u64());
        let refusal = async |value| refusal(broker, stream, field, value, too_high).await;
        if let Some(wanted) = limit(declared, field) {
            if let Some(why) = refusal(wanted).await {
                asset.judge(field, None, declared, rules::refused(format!("{field} is too high: {why}")));
            }
        } else if let Some(live) = live.filter(|_| declared.get(field).is_none_or(|value| *value == 0))
            && refusal(live + 1).await.is_some()
        {
            asset.forget(field);
        }
    }
}

/// Probes a value without side effects, by updating a nonexistent consumer: the server validates the configuration before it
/// looks the consumer up.
async fn refusal(broker: &Broker, stream: &str, field: &str, value: u64, too_high: u64) -> Option<String> {
    // An older server would ignore the action and create the consumer.
    if !broker.client.is_server_compatible(2, 10, 0) {
        return None;
    }
    let name = format!("trial-{}", clock::draw_id().simple());
    let config = json!({ "durable_name": name, "ack_policy": "explicit", field: value });
    let request = json!({ "stream_name": stream, "config": config, "action": "update" });
    match broker.api(&format!("CONSUMER.CREATE.{stream}.{name}"), &request).await {
        Err(RequestError::Api { code, description }) if code == too_high => Some(description),
        _ => None,
    }
}

/// Allows a tighter limit if the stream is already within it.
async fn tighter_limits(broker: &Broker, asset: &mut AssetPlan) -> anyhow::Result<()> {
    let stream = if asset.kind == AssetKind::Bucket { format!("KV_{}", asset.name) } else { asset.name.clone() };
    let info = broker.stream_info(&stream).await;
    let info = info.map_err(|error| error.during(format!("cannot read the state of stream {stream}")))?;
    for change in asset.changes.iter_mut().filter(|change| rules::tightens(&change.verdict)) {
        if let (Some(held), Some(limit)) = (usage(&info, &change.field), change.declared.as_u64()) {
            change.verdict = within(&change.field, held, limit);
        }
    }
    Ok(())
}

/// The stream's current usage of the limit `field`, in that field's unit.
fn usage(info: &StreamInfo, field: &str) -> Option<u64> {
    let state = &info.state;
    match field {
        "max_bytes" => Some(state.bytes),
        "max_age" if state.messages != 0 => {
            (info.ts?.as_offset() - state.first_ts?.as_offset()).whole_nanoseconds().max(0).try_into().ok()
        }
        _ => Some(state.messages),
    }
}

/// Requires 10% headroom, because the server deletes whatever exceeds a new limit, and the stream may grow before the update.
fn within(field: &str, held: u64, limit: u64) -> Verdict {
    let holds = match field {
        "max_age" => format!("its oldest message is {} s old", held / 1_000_000_000),
        "max_bytes" => format!("it holds {held} bytes"),
        _ => format!("it holds {held} messages"),
    };
    if held > limit {
        rules::refused(format!("{holds}: what is beyond the new limit would be deleted at once"))
    } else if held > limit - limit / 10 {
        rules::refused(format!("{holds} and may pass the new limit before that is set: leave a tenth of it free"))
    } else {
        rules::note(format!("{holds}, so nothing is deleted now"))
    }
}
