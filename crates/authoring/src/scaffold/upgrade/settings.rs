//! Adds the settings of a new project to the consumers and to `explore.json`, wherever they have no value yet.

use nats_rules::{ACROSS_REPLICAS, ACROSS_SUBSCRIBERS, KEY_ORDER, ORDER};
use project::nats::Config;
use serde_json::json;

use super::draft::Draft;
use crate::scaffold::template;
use crate::sync::nats::consumer_path;

pub(super) fn order(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let project = draft.project;
    for service in project.service_names() {
        let consumer = draft.plan.config(&consumer_path(project, service))?.unwrap_or_default();
        // One pinned replica keeps the order already.
        if consumer.get("priority_policy").is_none_or(|policy| policy != "pinned_client") {
            add_metadata(draft, service, ORDER, ACROSS_REPLICAS)?;
        }
    }
    Ok(())
}

pub(super) fn key_order(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let project = draft.project;
    let mut with_database = project.services.iter().filter(|service| service.database);
    with_database.try_for_each(|service| add_metadata(draft, &service.name, KEY_ORDER, ACROSS_SUBSCRIBERS))
}

fn add_metadata(draft: &mut Draft<'_>, service: &str, key: &str, value: &str) -> anyhow::Result<()> {
    let path = consumer_path(draft.project, service);
    let Some(before) = draft.plan.config(&path)? else { return Ok(()) };
    let mut metadata = before.get("metadata").and_then(|it| it.as_object()).cloned().unwrap_or_default();
    if metadata.insert(key.to_owned(), json!(value)).is_some() {
        return Ok(());
    }
    let mut after = before.clone();
    after.insert("metadata".to_owned(), metadata.into());
    let known = nats_rules::consumer(&before);
    if let Some(new) = nats_rules::consumer(&after).iter().find(|it| known.iter().all(|old| old.why != it.why)) {
        draft.leave(
            &path,
            format!("a new project has \"{key}\": \"{value}\", which this consumer cannot have: {}", new.why),
        );
        return Ok(());
    }
    draft.set_text(&path, &format!("{:#}\n", json!(after)))
}

pub(super) fn thorough(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let path = draft.project.root.join("explore.json");
    let settings: Config = draft.plan.json(&path)?.unwrap_or_default();
    if settings.contains_key("thorough") {
        return Ok(());
    }
    let text = draft.text(&path)?.unwrap_or_default();
    let Some((start, rest)) = text.split_once('{').filter(|_| !settings.is_empty()) else {
        return draft.set_text(&path, template!("project/explore.json"));
    };
    // The file is hand-written, so it keeps its layout.
    let indent = &rest[..rest.len() - rest.trim_start().len()];
    draft.set_text(&path, &format!("{start}{{{indent}\"thorough\": true,{rest}"))
}
