//! The store interface for control endpoints and start-up, which both backends implement.

use std::collections::HashSet;
use std::sync::Arc;

use protocol::dead::{Details, Filter, Page, Preview};
use protocol::explain::{Blocked, Delivered};
use protocol::gap::Acceptance;
use protocol::history::{Entry, Subject};
use protocol::nats::KeyOrder;
use protocol::operation::{Action, Overview, Progress, StartRequest};
use protocol::rehearsal::Rehearsal;
use protocol::subscriber::Resume;
use sqlx::PgPool;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::operation::{OperationError, PauseChange};
use super::redrive::Engine;
use super::redrive::jobs::Jobs;
use super::redrive::retries::Retries;
use crate::delivery::{Delivery, Inbox, Registry};

/// An inbox that can be asked about past deliveries.
pub(crate) trait Records: Inbox {
    /// Every known delivery of these events. One that is missing has not begun.
    fn explain(
        &self,
        events: &[Uuid],
        subscribers: &HashSet<&'static str>,
    ) -> impl Future<Output = anyhow::Result<Vec<Delivered>>> + Send;

    /// The parked deliveries of these events that wait for an earlier one of their key.
    fn blocked(&self, events: &[Uuid]) -> impl Future<Output = anyhow::Result<Vec<Blocked>>> + Send;

    /// Pauses or resumes a subscriber. Returns false, with nothing changed, if it no longer has this `revision`.
    fn set_pause(
        &self,
        subscriber: &str,
        change: &PauseChange,
        revision: Option<i64>,
    ) -> impl Future<Output = Result<bool, OperationError>> + Send;

    /// The resume that ended a subscriber's last pause.
    fn last_resume(&self, subscriber: &str) -> impl Future<Output = Result<Option<Resume>, OperationError>> + Send;

    /// Records for good that an operator has accepted a gap.
    fn record_gap(&self, acceptance: &Acceptance) -> impl Future<Output = Result<(), OperationError>> + Send;

    /// Counts a subscriber's parked deliveries.
    fn parked(&self, subscriber: &str) -> impl Future<Output = Result<u64, OperationError>> + Send;

    /// The service's database, if it has one.
    fn pool(&self) -> Option<&PgPool>;
}

/// A service's dead letters: reads them, and runs the operations that redrive or discard them.
pub(crate) trait DeadLetterStore: Jobs + Retries + Sized {
    type Inbox: Records;

    /// A redrive runs the handlers in `registry` through `delivery`, which the consumer shares.
    fn new(registry: Registry<<Self::Inbox as Inbox>::Context>, delivery: Delivery<Self::Inbox>) -> Arc<Self>;

    fn engine(&self) -> &Engine<Self::Inbox>;

    fn registry(&self) -> &Registry<<Self::Inbox as Inbox>::Context> {
        &self.engine().registry
    }

    fn records(&self) -> &Self::Inbox {
        &self.engine().delivery.inbox
    }

    /// The order across subscribers that the store enforces.
    fn key_order(&self) -> KeyOrder {
        self.engine().delivery.order_setting.enforced()
    }

    /// Why this process has stopped running the subscriber in shared transactions, if it has.
    fn why_runs_alone(&self, subscriber: &str) -> Option<String> {
        self.engine().delivery.context.runs_alone.reason(subscriber)
    }

    /// Runs the redrive of these dead letters and rolls it back. Must run in a task that nothing cancels.
    fn rehearse(&self, filter: &Filter) -> impl Future<Output = Result<Rehearsal, OperationError>> + Send;

    /// Works on recorded operations until `soft` is cancelled.
    fn run_operations(self: Arc<Self>, soft: CancellationToken) -> impl Future<Output = ()> + Send {
        async move { self.engine().run_jobs(&*self, &soft).await }
    }

    /// Retries parked deliveries whose wait is over, until `soft` is cancelled.
    fn run_releases(self: Arc<Self>, soft: CancellationToken) -> impl Future<Output = ()> + Send {
        async move { self.engine().run_retries(&self, &soft).await }
    }

    /// Every known delivery of these events to the service's subscribers.
    fn deliveries(&self, events: &[Uuid]) -> impl Future<Output = anyhow::Result<Vec<Delivered>>> + Send {
        async move { self.records().explain(events, &self.engine().subscribers()).await }
    }

    /// One page; `cursor` is the id of the last dead letter on the previous one.
    fn list(
        &self,
        filter: &Filter,
        cursor: Option<i64>,
        limit: u16,
    ) -> impl Future<Output = Result<Page, Self::Error>> + Send;

    fn show(&self, id: i64) -> impl Future<Output = Result<Option<Details>, Self::Error>> + Send;

    /// Finds the set that `action` would take, and remembers it under a token.
    fn preview(&self, action: Action, filter: &Filter) -> impl Future<Output = Result<Preview, Self::Error>> + Send;

    /// Returns once the operation is recorded; any replica works on it.
    fn redrive(&self, request: &StartRequest) -> impl Future<Output = Result<Progress, OperationError>> + Send;

    /// Returns once every member is discarded.
    fn discard(&self, request: &StartRequest) -> impl Future<Output = Result<Progress, OperationError>> + Send;

    /// The latest operations, newest first.
    fn operations(&self) -> impl Future<Output = Result<Vec<Overview>, Self::Error>> + Send;

    fn progress(&self, operation_id: Uuid) -> impl Future<Output = Result<Progress, OperationError>> + Send;

    /// The redrives and discards of some dead letters.
    fn history(&self, subject: &Subject) -> impl Future<Output = Result<Vec<Entry>, Self::Error>> + Send;

    /// Stops a running operation where it is.
    fn stop(&self, operation_id: Uuid, who: &str) -> impl Future<Output = Result<Progress, OperationError>> + Send;
}
