//! What a service without a database answers: the same about its deliveries and letters as one with a database. It has no
//! outbox, and nothing to compare with the stream.

use std::sync::Arc;

use async_nats::Client;
use bytes::Bytes;

use super::request::{self, Refused};
use super::{Answering, Verb, dead, explain, operation, replays, serve_at};
use crate::admin::replay::Replayer;
use crate::base::context::ServiceContext;
use crate::base::lifecycle::Lifecycle;
use crate::store::kv::KvInbox;
use crate::store::kv::redrive::{KvRedriver, list, show};

/// What an answer is made from.
#[derive(Clone)]
struct Desk {
    context: Arc<ServiceContext>,
    lifecycle: Lifecycle,
    redriver: Arc<KvRedriver>,
    replayer: Arc<Replayer<KvInbox>>,
}

/// Answers until the process stops, or until the client is gone.
pub(crate) async fn serve(
    client: Client,
    context: Arc<ServiceContext>,
    lifecycle: Lifecycle,
    redriver: Arc<KvRedriver>,
    replayer: Arc<Replayer<KvInbox>>,
) {
    serve_at(client, Desk { context, lifecycle, redriver, replayer }).await;
}

impl Answering for Desk {
    const VERBS: &'static [Verb] = &[
        Verb::Status,
        Verb::Explain,
        Verb::DeadList,
        Verb::DeadShow,
        Verb::DeadPreview,
        Verb::DeadRedrive,
        Verb::DeadDiscard,
        Verb::OperationList,
        Verb::OperationShow,
        Verb::OperationStop,
        Verb::Capture,
        Verb::Replay,
    ];

    fn context(&self) -> &Arc<ServiceContext> {
        &self.context
    }

    fn lifecycle(&self) -> &Lifecycle {
        &self.lifecycle
    }

    async fn answer(&self, verb: Verb, body: &[u8]) -> Result<Bytes, Refused> {
        match verb {
            Verb::Status => self.content(self.context.background.add_to(self.lifecycle.readiness().report())),
            Verb::Explain => self.explain(body).await,
            Verb::DeadList => self.list(body).await,
            Verb::DeadShow => self.show(body).await,
            Verb::DeadPreview => self.preview(body).await,
            Verb::DeadRedrive => self.content(self.redriver.redrive(&request::read(body)?).await?),
            Verb::DeadDiscard => self.content(self.redriver.discard(&request::read(body)?).await?),
            Verb::Capture => replays::capture(&self.replayer, body).await,
            Verb::Replay => replays::step(&self.replayer, body).await,
            Verb::OperationList => {
                self.content(operation::Operations { operations: self.redriver.operations().await? })
            }
            Verb::OperationShow => {
                let operation::Show { operation_id } = request::read(body)?;
                self.content(self.redriver.progress(operation_id).await?)
            }
            Verb::OperationStop => {
                let operation::Stop { operation_id, who } = request::read(body)?;
                self.content(self.redriver.stop(operation_id, &who).await?)
            }
            Verb::Outbox
            | Verb::Reconcile
            | Verb::RouteProbe
            | Verb::OutboxWhy
            | Verb::OutboxPreview
            | Verb::OutboxRetry => Err(Refused::NotFound("this service has no outbox".to_owned())),
        }
    }
}

impl Desk {
    async fn explain(&self, body: &[u8]) -> Result<Bytes, Refused> {
        let question = request::read::<explain::Question>(body)?.bounded()?;
        let subscribers = self.redriver.subscribers();
        let deliveries = crate::store::kv::explain(self.redriver.inbox(), &question.events, &subscribers).await?;
        self.content(explain::Explained { deliveries, unpublished: Vec::new() })
    }

    async fn list(&self, body: &[u8]) -> Result<Bytes, Refused> {
        let wanted: dead::List = request::read(body)?;
        let limit = wanted.limit()?;
        self.content(list(self.redriver.inbox(), &wanted.filter, wanted.cursor, limit).await?)
    }

    async fn show(&self, body: &[u8]) -> Result<Bytes, Refused> {
        let wanted: dead::Show = request::read(body)?;
        let shown = show(self.redriver.inbox(), wanted.id).await?;
        self.content(shown.ok_or_else(|| wanted.not_found())?)
    }

    async fn preview(&self, body: &[u8]) -> Result<Bytes, Refused> {
        let (action, filter) = request::read::<dead::Previewed>(body)?.of_letters()?;
        self.content(self.redriver.preview(action, &filter).await?)
    }
}
