//! Generates `consumers/`, `buckets/` and `users.json`.

use std::path::PathBuf;

use cli_base::names::advice;
use cli_base::outcome::Failure;
use client::services::should_answer;
use project::Project;
use project::nats::{Config, User, Users};
use project::permissions::{self, OPERATOR};
use protocol::nats::{Api, KEY_ORDER, KEY_ORDER_EXCEPT, KeyOrder, ORDER};
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::description::ServiceDescription;
use serde_json::{Value, json};

use super::catalogue::keep_order;
use super::plan::Plan;

const SECOND_NS: u64 = 1_000_000_000;
/// An inbox bucket's minimum retention: well above the default stream's, so that it covers every event that can be redelivered.
const INBOX_MAX_AGE_NS: u64 = 30 * 24 * 3600 * SECOND_NS;

/// Returns a note for each existing consumer that gets an order setting.
pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    entries: &[ServiceEntry],
) -> anyhow::Result<Vec<String>> {
    let mut notes = Vec::new();
    let is_described = |name: &str| services.iter().any(|service| service.service == name);
    let is_listed = |name: &str| project.services.iter().any(|service| service.name == name);
    let has_database = |name: &str| match services.iter().find(|service| service.service == name) {
        Some(described) => described.database,
        None => project.service(name).is_ok_and(|service| service.database),
    };
    for entry in entries.iter().filter(|entry| is_listed(&entry.service)) {
        let name = &entry.service;
        let path = consumer_path(project, &entry.service);
        consumer(plan, project, entry, is_described(name))?;
        notes.extend(order(plan, path.clone(), has_database(name))?);
        if let Some(mistake) = plan.config(&path)?.and_then(|it| key_order_mistake(&it, entry, has_database(name))) {
            return Err(Failure::usage(format!("{}: {mistake}", path.display())));
        }
    }
    let stream = plan.config(&project.nats.join("stream.json"))?.map_or(Value::Null, Value::Object);
    for name in services.iter().flat_map(|service| &service.buckets) {
        let path = project.nats.join("buckets").join(format!("{name}.json"));
        // Keep an existing bucket file: none of its settings derive from the code.
        if plan.bytes(&path)?.is_none() {
            plan.set_json(path, &bucket(name, &stream))?;
        }
    }

    let buckets = plan.files_below(&project.nats.join("buckets"))?;
    let buckets: Vec<String> = buckets.iter().filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())).collect();
    let path = project.nats.join("users.json");
    let before = plan.json::<Users>(&path)?.map(|file| file.users).unwrap_or_default();
    let mut users = before.clone();
    users.retain(|user| !is_described(&user.name));
    let mut derived = permissions::users(entries, stream["name"].as_str().unwrap_or("EVT"), &buckets);
    permissions::extend_to_domain(&mut derived, &domain(&before).unwrap_or_default());
    for user in derived.users {
        // The operator user belongs with the stream, so a project that only joins a mesh does not declare it again.
        let is_ours = if user.name == OPERATOR { !stream.is_null() } else { is_listed(&user.name) };
        if is_ours && users.iter().all(|kept| kept.name != user.name) {
            users.push(user);
        }
    }
    keep_order(&mut users, &before, |user| user.name.clone());
    if users != before {
        plan.set_json(path, &Users { users })?;
    }
    Ok(notes)
}

/// The JetStream domain for which `nats permissions --domain` generated the users.
fn domain(users: &[User]) -> Option<Api> {
    let mut subjects = users.iter().flat_map(|user| &user.permissions.publish.allow);
    subjects.find_map(|subject| Api::of_domain(subject.strip_prefix("$JS.")?.split_once(".API.")?.0).ok())
}

pub(super) fn consumer_path(project: &Project, service: &str) -> PathBuf {
    project.nats.join("consumers").join(format!("{service}.json"))
}

/// Writes the order settings that a consumer's file lacks. Returns a note if the file is not new.
fn order(plan: &mut Plan, path: PathBuf, has_database: bool) -> anyhow::Result<Option<String>> {
    let Some(before) = plan.config(&path)? else { return Ok(None) };
    let mut config = before.clone();
    if before.get("metadata").is_none_or(should_answer) {
        protocol::nats::add_default_order(&mut config, has_database);
    }
    if config == before {
        return Ok(None);
    }
    let note = path.exists().then(|| {
        format!(
            "{} now keeps each key's events in order: apply the service's NATS user with it. To opt out, set {ORDER} to \
             within_replica, or {KEY_ORDER} to within_subscriber",
            path.display()
        )
    });
    plan.set_json(path, &config)?;
    Ok(note)
}

/// Why a service cannot have the key order that its consumer asks for.
fn key_order_mistake(config: &Config, entry: &ServiceEntry, has_database: bool) -> Option<String> {
    if let Some(unreadable) = protocol::nats::consumer(config).into_iter().find(|it| it.why.contains(KEY_ORDER)) {
        return Some(unreadable.why);
    }
    let order = KeyOrder::of(config);
    let service = &entry.service;
    if order.is_across_subscribers && !has_database {
        return Some(format!("{KEY_ORDER} needs a database, and {service} has none: remove it from the metadata"));
    }
    let subscribers = || entry.reactions.iter().map(|reaction| reaction.subscriber.as_str());
    let unknown = order.except.iter().find(|name| subscribers().all(|known| known != name.as_str()))?;
    let name = unknown.escape_debug();
    let advice = advice(unknown, subscribers());
    Some(format!("{KEY_ORDER_EXCEPT} names `{name}`, which is no subscriber of {service}: {advice}"))
}

/// Updates a consumer's filters from the catalogue, and keeps every other setting of an existing file. A new file does
/// not say where the consumer starts, so that `streams apply` asks for that if the stream has older events for it.
fn consumer(plan: &mut Plan, project: &Project, entry: &ServiceEntry, is_described: bool) -> anyhow::Result<()> {
    let name = &entry.service;
    let path = consumer_path(project, &entry.service);
    let filters = permissions::filters(entry);
    match plan.config(&path)? {
        Some(_) if !is_described => Ok(()),
        // A consumer without filters would receive every event.
        _ if filters.is_empty() => {
            plan.remove(path);
            Ok(())
        }
        Some(before) => {
            let mut config = before.clone();
            config.remove("filter_subject");
            config.insert("filter_subjects".to_owned(), json!(filters));
            if config == before { Ok(()) } else { plan.set_json(path, &config) }
        }
        None => {
            let config = json!({
                "name": name,
                "durable_name": name,
                "description": format!("The subscribers of {name}"),
                "replay_policy": "instant",
                "ack_policy": "explicit",
                "ack_wait": 30 * SECOND_NS,
                "max_deliver": -1,
                "max_ack_pending": 1000,
                "max_waiting": 64,
                "num_replicas": 0,
                "filter_subjects": filters,
            });
            plan.set_json(path, &config)
        }
    }
}

fn bucket(name: &str, stream: &Value) -> Value {
    let retained = stream["max_age"].as_u64();
    // Never expire dead letters, which wait for an operator, nor the inbox of a stream without an age limit, which can
    // redeliver any event.
    let for_ever = name.starts_with("dead_") || retained == Some(0);
    let max_age = if for_ever { 0 } else { INBOX_MAX_AGE_NS.max(retained.unwrap_or_default().saturating_mul(2)) };
    json!({
        "name": format!("KV_{name}"),
        "description": format!("The bucket {name}"),
        "subjects": [format!("$KV.{name}.>")],
        "retention": "limits",
        "storage": "file",
        "discard": "new",
        "num_replicas": stream["num_replicas"].as_u64().unwrap_or(1),
        "max_consumers": -1,
        "max_msgs": -1,
        "max_msgs_per_subject": 1,
        "max_bytes": -1,
        "max_msg_size": -1,
        "max_age": max_age,
        "duplicate_window": 120 * SECOND_NS,
        "compression": "none",
        "allow_direct": false,
        "allow_atomic": true,
        "allow_rollup_hdrs": true,
        "allow_msg_ttl": true,
        "deny_delete": true,
        "deny_purge": false,
    })
}
