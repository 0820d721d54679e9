//! Answers the requests of `meshctl erase`.

use std::sync::Arc;

use anyhow::Context;
use async_nats::Client;
use capture::erasure::{self, Answer, Call, ErasureStep, Messages, Request, Search};
use futures_util::StreamExt;
use tokio_util::sync::CancellationToken;

use crate::base::context::ServiceContext;
use crate::base::history::Standing;
use crate::delivery::Registry;
use crate::nats::Broker;
use crate::store::erasure::Eraser;

/// The endpoint of one process.
pub(crate) struct Erasures<E> {
    store: E,
    context: Arc<ServiceContext>,
    subscribers: Vec<&'static str>,
}

impl<E: Eraser> Erasures<E> {
    pub(crate) fn new<C: Send + 'static>(store: E, context: &Arc<ServiceContext>, registry: &Registry<C>) -> Self {
        Self { store, context: Arc::clone(context), subscribers: registry.iter().map(|it| it.name()).collect() }
    }

    /// Answers over the broker's current client, until the process stops. No store opens a transaction for a request, so
    /// one may be cancelled at any point.
    pub(crate) async fn run(self, broker: Arc<Broker>, soft: CancellationToken) {
        while !soft.is_cancelled() {
            let connection = broker.connection();
            let serving = async {
                if let Err(error) = self.serve(&connection.client).await {
                    tracing::warn!(%error, "erasures are not answered until the NATS client is replaced");
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = serving => {}
                () = broker.replaced(connection.generation) => {}
                () = soft.cancelled() => {}
            }
        }
    }

    async fn serve(&self, client: &Client) -> anyhow::Result<()> {
        let mut requests = client.queue_subscribe(erasure::subject(self.context.name), "any".to_owned()).await?;
        while let Some(request) = requests.next().await {
            let Some(inbox) = request.reply else { continue };
            let reply = self.context.links.bound(self.answer(&request.payload)).await;
            let reply = reply.unwrap_or_else(|error| Answer::Error(protocol::errors::describe(&*error)));
            if let Err(error) = client.publish(inbox, serde_json::to_vec(&reply)?.into()).await {
                tracing::warn!(%error, "an erasure could not be answered");
            }
        }
        Ok(())
    }

    async fn answer(&self, body: &[u8]) -> anyhow::Result<Answer> {
        let call = Call::read(body).context("the request cannot be read")?;
        // Recovery takes a recorded erasure as proof that the database has everything that came before it.
        let standing = self.context.history.standing();
        anyhow::ensure!(standing == Standing::Verified, standing.refusal());
        let mut search = Search::within(&call.request, call.scope())?;
        let next = match &call.step {
            ErasureStep::Record(messages) => self.record(&call.request, messages).await.map(|()| None)?,
            ErasureStep::Visit(_) => self.store.page(&mut search).await?,
        };
        Ok(Answer::Page { found: search.found, sightings: search.sightings.into(), next })
    }

    /// Records the request's order, if it has one.
    async fn record(&self, request: &Request, messages: &Messages) -> anyhow::Result<()> {
        let Some(order) = &request.order else { return Ok(()) };
        self.store.record(order, &request.query.events, messages).await?;
        tracing::info!(erasure = %order.id, who = order.who, reason = order.reason, "an erasure was requested");
        for subscriber in self.subscribers.iter().filter(|_| order.force) {
            self.store.settle(subscriber, &request.query.events).await?;
        }
        Ok(())
    }
}
