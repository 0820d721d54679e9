//! Previews and applies operators' acts on flows, through the control endpoints of the services that own them.

mod choices;
mod selection;
mod wish;

use async_trait::async_trait;
use flows::operator::{Batch, OfferError, Services, Target};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::Request;
use uuid::Uuid;

use crate::access::Caller;
use crate::clock;
use crate::error::Error;
use crate::previews::Confirmed;
use crate::state::Observer;
use crate::view::{ActConfirmation, ActOperation, ActRequest};

/// How many flows' scheduled events are listed at a time.
const LISTS_AT_ONCE: usize = 16;

impl Observer {
    /// Asks the services what an act would do to each selected flow. Nothing changes yet.
    ///
    /// # Errors
    /// When the caller is not an operator, the request cannot be used, or a service does not answer.
    pub async fn preview_acts(&self, caller: &Caller, request: &ActRequest) -> Result<ActOperation, Error> {
        caller.require_operator()?;
        let model = self.model();
        let mut wish = wish::read(request, &model.declarations.personal_fields)?;
        let mut targets = self.select(request.flow.as_deref(), request.filter.as_deref()).await?;
        if wish.mixed_kinds(&targets).is_some() {
            return Err(Error::invalid("filter", "it selects several kinds of flow: choose one kind"));
        }
        wish.read_offer(&Control(self)).await.map_err(|error| match error {
            OfferError::NotOffered(why) => Error::invalid("event", why),
            OfferError::Unanswered(error) => error,
        })?;
        if wish.needs_timers() {
            let lists: Vec<_> = targets.into_iter().map(|target| self.with_timers(wish.service(), target)).collect();
            targets = stream::iter(lists).buffered(LISTS_AT_ONCE).try_collect().await?;
        }
        let mut batch = Batch::new(clock::draw_id(), wish, &targets);
        batch.preview(&Control(self), &model.kinds, drop).await?;
        Ok(self.previews.keep(request.action, batch))
    }

    /// Starts to apply the acts of a preview. A repeat sends only those whose outcome is unknown.
    ///
    /// # Errors
    /// When the caller is not an operator, gives no reason, or the preview has expired.
    pub fn apply_acts(&self, caller: &Caller, id: Uuid, request: &ActConfirmation) -> Result<ActOperation, Error> {
        caller.require_operator()?;
        let reason = super::reason::required(&request.reason)?;
        if let Some(confirmed) = self.previews.begin(id, &caller.name, reason)? {
            let acts = confirmed.batch.acts.iter().filter(|act| act.is_pending()).count();
            tracing::info!(operation_id = %id, acts, who = caller.name, "started to apply acts");
            // In a task of its own, so that it goes on when the caller leaves.
            tokio::spawn(self.clone().apply_all(confirmed));
        }
        self.previews.get(id)
    }

    /// A preview, or the progress of its acts.
    ///
    /// # Errors
    /// When the caller is not an operator, or the preview has expired.
    pub fn act_operation(&self, caller: &Caller, id: Uuid) -> Result<ActOperation, Error> {
        caller.require_operator()?;
        self.previews.get(id)
    }

    async fn with_timers(&self, service: &str, mut target: Target) -> Result<Target, Error> {
        target.timers = self.choices_of(service, &target).await?.scheduled;
        Ok(target)
    }

    async fn apply_all(self, Confirmed { mut batch, who, reason }: Confirmed) {
        let id = batch.operation_id;
        batch.apply(&Control(&self), &who, &reason, |position, act| self.previews.update(id, position, act)).await;
        self.previews.finish(id);
    }
}

struct Control<'a>(&'a Observer);

#[async_trait]
impl Services for Control<'_> {
    type Error = Error;

    async fn call<R: Request>(&self, service: &str, request: &R) -> Result<R::Reply, Error> {
        self.0.ask(service, request).await
    }

    fn refusal(error: &Error) -> Option<String> {
        matches!(error, Error::Refused(_) | Error::NotFound(_)).then(|| error.to_string())
    }
}
