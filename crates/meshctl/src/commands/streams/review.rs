//! The part of a plan that depends on more than configurations: what the streams hold, and what the server allows.

use envelope::Timestamp;
use nats_rules::{limit, text};
use serde_json::{Value, json};

use super::account;
use super::plan::{Action, AssetKind, AssetPlan, Live, Plan};
use super::rules::{self, Verdict};
use crate::base::clock;
use crate::client::broker::{Broker, RequestError};
use crate::project::nats::{Config, Declaration};

/// Fields of a consumer that a server may limit without telling, each with the error for too high a value. One that is left out
/// gets the limit.
const LIMITED: [(&str, u64); 2] = [("max_ack_pending", 10_121), ("max_batch", 10_125)];

/// Compares a normalised declaration with the server.
pub(super) async fn plan(broker: &Broker, declaration: &Declaration, live: &Live) -> anyhow::Result<Plan> {
    let mut plan = Plan::new(declaration, live);
    // The server answers by the stream as it is now.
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

/// A pause is an operator's, and no drift: an update neither sets nor ends it.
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

/// Tries a value without changing anything: the server checks a configuration before it finds that there is no such consumer
/// to update.
async fn refusal(broker: &Broker, stream: &str, field: &str, value: u64, too_high: u64) -> Option<String> {
    // An older one would ignore the action, and create it.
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

/// Lets a tighter limit pass when the stream is within it.
async fn tighter_limits(broker: &Broker, asset: &mut AssetPlan) -> anyhow::Result<()> {
    let stream = if asset.kind == AssetKind::Bucket { format!("KV_{}", asset.name) } else { asset.name.clone() };
    let info = broker.api(&format!("STREAM.INFO.{stream}"), &json!({})).await;
    let info = info.map_err(|error| error.during(format!("cannot look at the stream {stream}")))?;
    for change in asset.changes.iter_mut().filter(|change| rules::tightens(&change.verdict)) {
        if let (Some(held), Some(limit)) = (held(&info, &change.field), change.declared.as_u64()) {
            change.verdict = within(&change.field, held, limit);
        }
    }
    Ok(())
}

/// How much of what `field` limits the stream holds, in the unit of the field.
fn held(info: &Value, field: &str) -> Option<u64> {
    let state = &info["state"];
    let time = |value: &Value| Timestamp::from_rfc3339(value.as_str()?).ok().map(|time| time.as_offset());
    match field {
        "max_bytes" => state["bytes"].as_u64(),
        "max_age" if state["messages"] != 0 => {
            (time(&info["ts"])? - time(&state["first_ts"])?).whole_nanoseconds().max(0).try_into().ok()
        }
        _ => state["messages"].as_u64(),
    }
}

/// The server deletes what is beyond a new limit, and the stream grows between this look and the update: a tenth is kept free.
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
