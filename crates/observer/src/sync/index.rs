//! Answers the requests of [`flows::index`].

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use async_nats::Message;
use flows::index::{Query, Request, SUBJECT, Status};
use futures_util::{StreamExt, TryStreamExt};
use protocol::errors::describe;
use serde::Serialize;

use crate::state::Observer;
use crate::view::Freshness;

/// Leaves most of the database's connections to the other tasks.
const REQUESTS_AT_ONCE: usize = 3;

pub(super) async fn serve(observer: &Observer, retention: Duration) -> anyhow::Result<()> {
    let requests = observer.mesh.nats().queue_subscribe(SUBJECT, "any".to_owned()).await?;
    requests.map(Ok).try_for_each_concurrent(REQUESTS_AT_ONCE, |request| answer(observer, retention, request)).await
}

async fn answer(observer: &Observer, retention: Duration, message: Message) -> anyhow::Result<()> {
    let Some(inbox) = message.reply else { return Ok(()) };
    let request = serde_json::from_slice(&message.payload).context("it cannot read the request");
    let reply = match request {
        Ok(Request::Status) => status(observer, retention).await.or_else(|error| failure(&error))?,
        Ok(Request::Read { up_to, query }) => {
            with_length(&read(observer, query, up_to).await.or_else(|error| failure(&error))?)
        }
        Err(error) => with_length(&failure(&error)?),
    };
    let nats = observer.mesh.nats();
    for part in reply.chunks(nats.server_info().max_payload.max(1)) {
        nats.publish(inbox.clone(), part.to_vec().into()).await?;
    }
    Ok(())
}

async fn status(observer: &Observer, retention: Duration) -> anyhow::Result<Vec<u8>> {
    if observer.status().state == Freshness::NatsDown {
        // The stream may have been restored meanwhile, and use the index's sequences for other events.
        bail!("it cannot read the stream");
    }
    let checkpoint = observer.store.checkpoint().await?;
    success(Status {
        sequence: checkpoint.stream_sequence,
        kept_since: super::cutoff(retention),
        is_rederiving: checkpoint.rederive_from.is_some(),
    })
}

async fn read(observer: &Observer, query: Query, up_to: u64) -> anyhow::Result<Vec<u8>> {
    let store = &observer.store;
    ensure!(store.checkpoint().await?.stream_sequence >= up_to, "it is rebuilding, or one of several is behind");
    match query {
        Query::Flows(filter, cursor) => success(store.flow_page(&filter, cursor).await?),
        Query::Events(flows, cursor) => success(store.events_of_flows(&flows, cursor, up_to).await?),
        Query::AboutKey(key, cursor) => success(store.events_about_key(&key, cursor, up_to).await?),
        Query::StartedWith(key) => success(store.first_events_of_key(&key).await?),
        Query::Relations(flows) => success(store.relations(&flows).await?),
        Query::Keys(flows) => {
            let flows = store.flows(&flows).await?;
            success(flows.into_iter().map(|flow| (flow.flow_id, flow.key)).collect::<HashMap<_, _>>())
        }
    }
}

fn success(content: impl Serialize) -> anyhow::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&Ok::<_, ()>(content))?)
}

fn failure(error: &anyhow::Error) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&Err::<(), _>(describe(&**error)))
}

fn with_length(json: &[u8]) -> Vec<u8> {
    [(json.len() as u64).to_be_bytes().as_slice(), json].concat()
}
