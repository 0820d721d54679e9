//! Fills in what a consumer's declaration leaves out: where it starts, and which order it keeps.
//!
//! A consumer that the mesh has, or has lost, keeps what it had. A new one keeps every order that it can, and starts with the oldest
//! event. But no start suits everybody if the stream already has events for it: a report wants them, and a payout must not run
//! for them. A deployment is then refused.

use cli_base::clock;
use client::broker::Broker;
use client::declarations::Installed;
use project::nats::{AssetKind, Config, Declaration};
use protocol::nats::{KEY_ORDER, ORDER};
use serde_json::{Value, json};

use crate::plan::{Live, Plan};
use crate::{rules, subscribers};

const POLICY: &str = "deliver_policy";
const START: [&str; 3] = [POLICY, "opt_start_seq", "opt_start_time"];

pub(crate) fn fill_in(declaration: &mut Declaration, live: &Live, installed: &Installed) {
    for (name, config) in &mut declaration.consumers {
        let earlier = earlier(name, live, installed);
        if !states_start(config) {
            config.insert(POLICY.to_owned(), "all".into());
            let start = earlier.into_iter().flatten().filter(|(field, _)| START.contains(&field.as_str()));
            config.extend(start.map(|(field, value)| (field.clone(), value.clone())));
        }
        // Only a service without a database has its inbox in a bucket.
        let has_database = !declaration.buckets.contains_key(&format!("inbox_{name}"));
        match earlier {
            Some(earlier) => keep_order(config, earlier, has_database),
            None if subscribers::has_runtime(config) => protocol::nats::add_default_order(config, has_database),
            None => {}
        }
    }
}

/// Refuses each new consumer that does not say where it starts, if the stream holds events for it.
pub(crate) async fn refuse_old_events(
    broker: &Broker,
    plan: &mut Plan,
    declared: &Declaration,
    live: &Live,
    installed: &Installed,
) -> anyhow::Result<()> {
    if live.stream.is_none() {
        return Ok(());
    }
    let stream = declared.stream_name();
    for asset in plan.assets.iter_mut().filter(|asset| asset.kind == AssetKind::Consumer) {
        let name = &asset.name;
        let config = &declared.consumers[name];
        if states_start(config) || earlier(name, live, installed).is_some() {
            continue;
        }
        let count = count_events(broker, stream, config).await?;
        if count > 0 {
            let why = format!(
                "{stream} already holds {count} event(s) for this new consumer, and its handlers would make their outside calls \
                 for them too. Say where it starts, in nats/consumers/{name}.json (then run `meshctl sync`) or wherever the \
                 chart declares it: \"{POLICY}\": \"all\" handles them, and \"{POLICY}\": \"by_start_time\" with \
                 \"opt_start_time\": \"{}\" skips them",
                clock::now()
            );
            asset.judge(POLICY, None, config, rules::refused(why));
        }
    }
    Ok(())
}

fn states_start(config: &Config) -> bool {
    START.iter().any(|field| config.get(*field).is_some_and(|value| !value.is_null()))
}

/// The consumer on the server, or else as it was last applied.
fn earlier<'a>(name: &str, live: &'a Live, installed: &'a Installed) -> Option<&'a Config> {
    live.consumers.get(name).or_else(|| installed.owner_of(AssetKind::Consumer, name)?.nats.consumers.get(name))
}

fn keep_order(config: &mut Config, earlier: &Config, has_database: bool) {
    let settings: &[&str] = if has_database { &[ORDER, KEY_ORDER] } else { &[ORDER] };
    for &key in settings {
        let value_in = |config: &Config| config.get("metadata")?.get(key).cloned();
        if value_in(config).is_none()
            && let Some(value) = value_in(earlier)
        {
            subscribers::set_metadata(config, key.to_owned(), value);
        }
    }
}

async fn count_events(broker: &Broker, stream: &str, consumer: &Config) -> anyhow::Result<u64> {
    let mut filters = subscribers::filters(consumer);
    if filters.is_empty() {
        filters.push(">".to_owned());
    }
    let mut count = 0;
    for filter in filters {
        let info = broker.api(&format!("STREAM.INFO.{stream}"), &json!({ "subjects_filter": filter })).await;
        let info = info.map_err(|error| error.during(format!("cannot read the subjects of stream {stream}")))?;
        let by_subject = info["state"]["subjects"].as_object().into_iter().flat_map(Config::values);
        count += by_subject.filter_map(Value::as_u64).sum::<u64>();
    }
    Ok(count)
}
