//! One subscriber on one prepared database.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use envelope::RawMessage;
use sqlx::PgPool;

use super::snapshot::Snapshot;
use super::wire::Wire;
use super::{Checked, ConformanceError, Rule};
use crate::delivery::{Delivery, ErasedSubscriber, Incoming, Next, Unit, Verdict};
use crate::store::postgres::SqlInbox;
use crate::testing::TestBed;

/// A database, the service on it, and the proxy between them.
pub(super) struct Trial<G> {
    pub(super) bed: TestBed,
    pub(super) wire: Wire,
    pub(super) subscriber: Arc<dyn ErasedSubscriber>,
    delivery: Delivery<SqlInbox>,
    /// The guard that keeps the database alive.
    _guard: G,
}

impl<G> Trial<G> {
    pub(super) async fn begin((guard, bed): (G, TestBed), subscriber: &str) -> Checked<Self> {
        let named = bed.registry.iter().find(|known| known.name() == subscriber).cloned();
        let named = named.with_context(|| format!("the service has no subscriber `{subscriber}`"))?;
        let wire = Wire::open(&bed.pool().connect_options()).await.context("the wire to the database")?;
        let context = Arc::clone(bed.mesh.context());
        let inbox = SqlInbox::new(wire.pool().clone(), Arc::clone(&context));
        // Park events of a newer version at once.
        let delivery = Delivery::new(inbox, context, Duration::ZERO);
        Ok(Self { bed, wire, subscriber: named, delivery, _guard: guard })
    }

    pub(super) fn pool(&self) -> &PgPool {
        self.bed.pool()
    }

    pub(super) fn name(&self) -> &'static str {
        self.subscriber.name()
    }

    /// Delivers a message to the subscriber, and to no other of the service.
    pub(super) async fn deliver(&self, raw: &RawMessage, redelivered: bool) -> Verdict {
        let incoming = self.incoming(raw, redelivered);
        let mut next = Next::on_arrival(&incoming);
        self.delivery.deliver(&self.subscriber, &incoming, &mut next).await.verdict
    }

    /// Whether the subscriber's deliveries ever share a transaction.
    pub(super) fn may_share(&self) -> bool {
        let runs_alone = self.delivery.context.runs_alone.contains(self.subscriber.name());
        self.subscriber.may_share() && !self.subscriber.is_rate_limited() && !runs_alone
    }

    /// Delivers messages in one transaction. Returns `None` for those that it leaves.
    pub(super) async fn deliver_batch(&self, raws: &[&RawMessage]) -> Vec<Option<Verdict>> {
        let unit = |raw: &&RawMessage| Unit {
            subscriber: Arc::clone(&self.subscriber),
            incoming: self.incoming(raw, false),
            span: tracing::Span::current(),
        };
        self.delivery.deliver_batch(raws.iter().map(unit).collect()).await
    }

    pub(super) fn incoming(&self, raw: &RawMessage, redelivered: bool) -> Arc<Incoming> {
        Arc::new(Incoming::new(raw.clone(), 1, self.bed.stored_at, redelivered))
    }

    /// Takes a snapshot of the service's state.
    pub(super) async fn snapshot(&self) -> Checked<Snapshot> {
        Ok(Snapshot::take(self.pool()).await?)
    }

    pub(super) fn broken<T>(&self, rule: Rule, seen: impl Into<String>) -> Checked<T> {
        Err(ConformanceError::Broken { subscriber: self.name().to_owned(), rule, seen: seen.into() })
    }
}

/// Whether the handler did its work.
pub(super) fn is_handled(verdict: &Verdict) -> bool {
    matches!(verdict, Verdict::Handled | Verdict::Compensated(_) | Verdict::NoEffect(_))
}
