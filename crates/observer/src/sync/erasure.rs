//! Answers the requests of `meshctl erase`.

use anyhow::Context;
use capture::erasure::{self, Answer, Call, OBSERVER, Search};
use futures_util::StreamExt;
use protocol::errors::describe;

use crate::state::Observer;

pub(super) async fn serve(observer: &Observer) -> anyhow::Result<()> {
    let nats = observer.mesh.nats();
    let mut requests = nats.queue_subscribe(erasure::subject(OBSERVER), "any".to_owned()).await?;
    while let Some(request) = requests.next().await {
        let Some(inbox) = request.reply else { continue };
        let reply = answer(observer, &request.payload).await.unwrap_or_else(|error| Answer::Error(describe(&*error)));
        nats.publish(inbox, serde_json::to_vec(&reply)?.into()).await?;
    }
    Ok(())
}

async fn answer(observer: &Observer, body: &[u8]) -> anyhow::Result<Answer> {
    let call = Call::read(body).context("the request cannot be read")?;
    let request = &call.request;
    let mut search = Search::within(&call.request, call.scope())?;
    let next = observer.store.search_page(&mut search).await?;
    if let (Some(order), None) = (&request.order, &next) {
        tracing::info!(erasure = %order.id, who = order.who, reason = order.reason, "an erasure was requested");
        observer.previews.erase(&request.query.flows);
        observer.remembered.erase();
        let mut writer = observer.store.write().await?;
        writer.erase(&observer.model().kinds, &Vec::from_iter(request.query.flows.iter().copied())).await?;
        observer.announce(writer.commit().await?);
    }
    Ok(Answer::Page { found: search.found, sightings: search.sightings.into(), next })
}
