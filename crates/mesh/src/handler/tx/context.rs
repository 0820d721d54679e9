//! Reads and sets the context that a transaction's events inherit.

use std::fmt::Display;
use std::str::FromStr;

use envelope::{ContextError, ContextKey, FlowContext};

use super::{Origin, Tx};
use crate::outbox::PublishError;
use crate::outbox::joining::Way;

impl Tx {
    /// Reads a context value of the event or request that is being handled. The events of a batch each have their own: read
    /// those with [`Metadata::context`](envelope::Metadata::context), as an outside call and a service without a database do.
    ///
    /// The values are headers of the event, such as `ce-ctxtenant`, so a redrive, a replay and a redo have them too. A cron run
    /// has none. Use `.ok()` for an optional value, and while flows from before the value existed are still running.
    ///
    /// The handler in the example changes a setting, and so shares no transaction. PostgreSQL applies no policy to a superuser
    /// or a role with `bypassrls`.
    ///
    /// # Examples
    /// ```
    /// use sagamesh::prelude::*;
    ///
    /// const TENANT: ContextKey<String> = ContextKey::new("tenant");
    ///
    /// /// Tells row-level security whose rows this handler may touch.
    /// async fn enter_tenant(tx: &mut Tx) -> Result<(), Failure> {
    ///     let tenant = tx.context(TENANT)?;
    ///     sqlx::query("select set_config('app.tenant', $1, true)").bind(tenant).execute(&mut *tx).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// When the value is missing or does not parse. In a subscriber, `?` then dead-letters the event without retries.
    pub fn context<T: FromStr>(&self, key: ContextKey<T>) -> Result<T, ContextError> {
        self.origin.context().get(key)
    }

    /// Sets a context value for the events that this handler publishes or schedules from now on, and for all that they cause.
    ///
    /// # Errors
    /// When the value or the context is over its [limits](FlowContext::check), or the handler takes a batch.
    pub fn set_context<T: Display>(&mut self, key: ContextKey<T>, value: &T) -> Result<(), PublishError> {
        if matches!(self.origin, Origin::Batch) {
            return Err(PublishError::NoCause);
        }
        self.replace_context(self.origin.context().clone().with(key, value)?);
        Ok(())
    }

    pub(crate) fn replace_context(&mut self, values: FlowContext) {
        if let Origin::Root { context, .. } | Origin::Reaction { context, .. } = &mut self.origin {
            *context = values;
        }
        if let Origin::Reaction { way: way @ Way::Reaction, .. } = &mut self.origin {
            *way = Way::ReactionWithContext;
        }
    }
}
