//! Puts events into their flows, and remembers the flows that a later request may join. `migrations/routines/flows.sql` has the rules.

use envelope::{FlowContext, Metadata};
use serde_json::Value;
use sqlx::PgConnection;
use uuid::Version;

use super::StagedEvent;
use super::joining::Joining;

/// Leaves the versions of an event for [`join`], if it is needed.
pub(crate) fn mark(versions: &mut [StagedEvent], event: &Metadata, joining: &Joining) {
    if joining.is_needed_for(event) {
        for version in versions {
            version.joining = Some(joining.clone());
        }
    }
}

/// Completes the headers of the events that need it, in one statement.
pub(crate) async fn join(connection: &mut PgConnection, events: &mut [StagedEvent]) -> sqlx::Result<()> {
    let asked: Vec<Value> = events.iter().filter_map(question).collect();
    if asked.is_empty() {
        return Ok(());
    }
    // A later event may join the flow that an earlier one has begun. A function scan calls them in order.
    let select = sqlx::query_scalar!(
        r#"
        select mesh.join_flow(headers, event_type, key, body, how, continues, key_field, is_entry) as "headers!"
        from json_to_recordset($1::text::json)
             as e (headers text, event_type text, key text, body text, how text, continues text, key_field text, is_entry boolean)
        "#,
        Value::from(asked).to_string(),
    );
    let completed = select.fetch_all(connection).await?;
    for (event, headers) in events.iter_mut().filter(|event| event.joining.is_some()).zip(completed) {
        event.headers = headers;
        event.joining = None;
    }
    Ok(())
}

fn question(event: &StagedEvent) -> Option<Value> {
    let Joining { way, continues, key } = event.joining.as_ref()?;
    let needs_body = key.field.is_none() || continues.is_some();
    Some(serde_json::json!({
        "headers": event.headers, "event_type": event.event_type, "key": event.key,
        "body": needs_body.then(|| String::from_utf8_lossy(&event.payload)),
        "how": way.as_str(), "continues": continues, "key_field": key.field, "is_entry": key.is_entry,
    }))
}

/// Remembers the flows of these events, unless their ids are keys that nothing else can have, and they have no context.
pub(crate) async fn remember(connection: &mut PgConnection, events: &[&Metadata]) -> sqlx::Result<()> {
    let mut flows = Vec::new();
    let mut contexts = Vec::new();
    for event in events {
        let flow = event.correlation_id;
        let context = serde_json::Map::from_iter(FlowContext::of(event).headers().map(|(name, it)| (name, it.into())));
        let is_derived = flow.get_version() == Some(Version::Sha1) && event.key.parse().ok() != Some(flow);
        if is_derived || !context.is_empty() {
            flows.push(flow);
            contexts.push(Value::Object(context).to_string());
        }
    }
    if flows.is_empty() {
        return Ok(());
    }
    let insert = sqlx::query!(
        "select count(mesh.remember_flow(flow, nullif(context::jsonb, '{}'))) from unnest($1::uuid[], $2::text[]) as _ (flow, context)",
        &flows,
        &contexts,
    );
    insert.fetch_one(connection).await.map(drop)
}
