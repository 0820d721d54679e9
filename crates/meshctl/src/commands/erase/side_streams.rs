//! Searches the operational events and the services' buckets, and erases from them.

use anyhow::Context;
use capture::erasure::{Record, Search, SearchResult, strings_of};
use client::broker::Broker;
use client::reader::Scan;
use client::services::Asked;
use envelope::ids;
use serde_json::{Value, json};
use uuid::Uuid;

use super::events::delete_message;

/// The stream of operational events, which quote keys and errors. A mesh need not have it.
const OPS: &str = "OPS";

/// Searches them all, and erases what it selects if the request has an order.
pub(super) async fn visit(
    broker: &Broker,
    services: &Asked<SearchResult>,
    search: &mut Search<'_>,
) -> anyhow::Result<()> {
    if !broker.stream_info(OPS).await.is_err_and(|error| error.is_not_found()) {
        operational_events(broker, search).await.context(OPS)?;
    }
    for (service, found) in &services.answered {
        // A service must not direct the operator to the buckets of another.
        for name in found.buckets.iter().filter(|name| name.ends_with(&format!("_{service}"))) {
            // Inbox entries have to outlive their events, and the service itself finds the dead letters of a flow.
            let is_handlers = ["inbox", "dead"].iter().all(|runtime| *name != format!("{runtime}_{service}"));
            bucket(broker, name, is_handlers, search).await.with_context(|| name.clone())?;
        }
    }
    Ok(())
}

async fn operational_events(broker: &Broker, search: &mut Search<'_>) -> anyhow::Result<()> {
    let mut scan = Scan::whole(broker, OPS).await?;
    while let Some(message) = scan.next().await? {
        let event: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
        let about = ["event_id", "flow_id"].iter().filter_map(|field| event[field].as_str()?.parse().ok()).collect();
        let text = strings_of(&message.payload);
        let record = Record { about, text: &text, ..Record::default() };
        if search.selects(OPS, &record) && search.request.order.is_some() {
            delete_message(broker, OPS, message.info().map_err(anyhow::Error::from_boxed)?.stream_sequence).await?;
        }
    }
    Ok(())
}

/// An entry of the handlers' belongs to the flow or event that a UUID among its key's tokens names. Another token proves
/// nothing: the entry `1` may be about user 1 or about order 1. The operator decides about those.
async fn bucket(broker: &Broker, name: &str, is_handlers: bool, search: &mut Search<'_>) -> anyhow::Result<()> {
    let stream = format!("KV_{name}");
    let prefix = format!("$KV.{name}.");
    let mut scan = Scan::whole(broker, &stream).await?;
    while let Some(message) = scan.next().await? {
        let key = message.subject.strip_prefix(&prefix).unwrap_or_default();
        let tokens = || key.split('.').chain([key]).filter(|_| is_handlers);
        let value = if is_handlers { message.payload.to_vec() } else { strings_of(&message.payload) };
        let text = [key.as_bytes(), &value].join(&0);
        let about = tokens().filter_map(|token| token.parse::<Uuid>().ok()).collect();
        let flows = &search.request.query.flows;
        let named = Vec::from_iter(tokens().flat_map(|token| flows.range(ids::namesakes(ids::flow(token)))).copied());
        let is_selected = search.selects(&stream, &Record { about, text: &text, ..Record::default() })
            || !named.is_empty()
                && search.is_chosen(&stream, key)
                && search.selects(&stream, &Record { about: named, ..Record::default() });
        if is_selected && search.request.order.is_some() {
            // A delete marker would keep the key. The sequence spares a later revision.
            let sequence = message.info().map_err(anyhow::Error::from_boxed)?.stream_sequence;
            let purge = json!({ "filter": message.subject, "seq": sequence + 1 });
            let purged = broker.api(&format!("STREAM.PURGE.{stream}"), &purge).await;
            purged.map_err(|error| error.during(format!("cannot erase message {sequence} of {stream}")))?;
        }
    }
    Ok(())
}
