//! A delivery on its way from a lane into the [queue](super::queue).

use std::sync::Arc;

use super::{ErasedSubscriber, Incoming, Next, OrderSetting};
use crate::handler::kind::HandlerKind;

/// One delivery of a backlog.
#[derive(Debug, Clone)]
pub(crate) struct Waiting {
    pub(crate) subscriber: &'static str,
    pub(crate) incoming: Arc<Incoming>,
    /// The attempts that it has used; `None` if only the store knows.
    pub(crate) attempts: Option<u32>,
    pub(crate) tenant: Option<i64>,
    /// False if its subscriber must slow no other: it has a rate limit, is absent, or has opted out of the key's order.
    pub(crate) is_queued: bool,
}

impl Waiting {
    /// `tenant` is that of another subscriber of the message.
    pub(crate) fn new<C>(
        subscriber: &dyn ErasedSubscriber<C>,
        incoming: Arc<Incoming>,
        next: Next,
        tenant: Option<i64>,
        order: &OrderSetting,
    ) -> Self {
        let attempts = match next {
            Next::First => Some(0),
            Next::Count => None,
            Next::Failed(attempt) => Some(attempt),
            Next::Counted(attempt) => Some(attempt.saturating_sub(1)),
        };
        let tenant = subscriber.tenant(&incoming).or(tenant);
        let stays_apart = subscriber.is_rate_limited()
            || subscriber.kind() == HandlerKind::Absent
            || order.excludes(subscriber.name());
        Self { subscriber: subscriber.name(), incoming, attempts, tenant, is_queued: !stays_apart }
    }
}
