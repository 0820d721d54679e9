//! The inbox of a service with a database: the claim, the handler's effects and its events are one commit.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::FutureExt;
use protocol::explain::{Blocked, Delivered};
use protocol::gap::Acceptance;
use protocol::subscriber::{Pause, Resume};
use sqlx::PgPool;
use tokio::time::Instant;
use uuid::Uuid;

use super::batch::{self};
use super::calls::{self, Called};
use super::claims::{self, Claim};
use super::dead_letter::{self, Letter};
use super::{SqlInbox, erasure, explain, found_rows, held, key_order, pacing, read_position};
use crate::base::connections::Held;
use crate::base::{failpoints, patience, uncounted};
use crate::delivery::content::Content;
use crate::delivery::dead_letter::DeadLetter;
use crate::delivery::registry::{Prepared, PreparedCall, RemoteClaim, Runs};
use crate::delivery::{
    Attempts, BatchError, Begun, Execution, ExecutionEnd, Inbox, Incoming, Next, OrderSetting, Outage, ReadPosition,
    Setback, Unit, Verdict, Waiting,
};
use crate::handler::failure::{Failure, Postponed};
use crate::handler::rate::Rate;
use crate::handler::subscriber::Handled;
use crate::handler::tx::{FoundRows, Tx};
use crate::outbox::flows;
use crate::postgres::errors::{database_error, is_outage};
use crate::store::Records;
use crate::store::operation::{OperationError, PauseChange};

/// How long the result of a call waits for a connection before it is parked. It is stored, so the call is not made again.
const CONNECTION_WITHIN: Duration = Duration::from_secs(5);

impl Inbox for SqlInbox {
    type Context = Tx;
    type Letter = Letter;

    async fn begin(&self, next: Next, event_id: Uuid, subscriber: &'static str) -> Result<Begun, Outage> {
        // Another process's claim is a row lock, which is released if that process dies.
        Ok(Begun::Attempt(match next {
            Next::First => 1,
            Next::Count | Next::Failed(_) => self.ask(super::attempts::begin(&self.pool, event_id, subscriber)).await?,
            Next::Counted(attempt) => attempt,
        }))
    }

    async fn is_concluded(&self, event_id: Uuid, subscriber: &'static str) -> Result<bool, Outage> {
        self.ask(claims::is_concluded(&self.pool, event_id, subscriber)).await
    }

    async fn content(&self, event_id: Uuid, subscriber: &'static str) -> Result<Option<Content>, Outage> {
        self.ask(claims::content(&self.pool, event_id, subscriber)).await
    }

    async fn attempts(&self, event_id: Uuid, subscriber: &'static str) -> Result<Attempts, Outage> {
        self.ask(super::attempts::recorded(&self.pool, event_id, subscriber)).await
    }

    async fn record_failure(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        attempt: u32,
        error: &str,
        stack: Option<&str>,
    ) -> Result<(), Outage> {
        self.ask(super::attempts::record_failure(&self.pool, event_id, subscriber, attempt, error, stack)).await
    }

    async fn note_last(&self, event_id: Uuid, subscriber: &'static str, attempt: u32, why: &str) -> Result<(), Outage> {
        self.record_failure(event_id, subscriber, attempt, why, None).await
    }

    async fn dead_letter(&self, letter: &DeadLetter<'_>) -> Result<bool, Outage> {
        let kept = async {
            let mut connection = self.pool.acquire().await?;
            // A delivery that is postponed before its first attempt has begun no transaction, which would have checked this.
            if letter.attempts == 0 {
                self.require_verified()?;
            }
            dead_letter::insert(&mut *connection, letter).await
        };
        self.ask(kept).await
    }

    async fn replace_unread(&self, subscriber: &str, readable: &Incoming) -> Result<(), Outage> {
        self.ask(dead_letter::unread::replace(&self.pool, subscriber, readable)).await
    }

    async fn run(self, execution: Execution<Letter>, mut handler: Box<dyn Prepared>) -> ExecutionEnd {
        // Both are held until the transaction has ended.
        let _connection;
        let _turn;
        match handler.runs() {
            Runs::InTransaction => {}
            Runs::AfterCall(call) => {
                if let Err(ended) = self.call_outside(&execution, call).await {
                    return ended;
                }
                _connection = match self.connection_to_record(execution.name, call).await {
                    Ok(connection) => connection,
                    Err(postponed) => return ExecutionEnd::Failed(postponed.into()),
                };
                if let Some(remote) = call.recording_claim() {
                    return self.run_in_program(execution, &*remote).await;
                }
            }
            Runs::AfterStep(step) => match self.ask(step.ask(&self.pool, self.context.name).map(Ok)).await {
                Ok(turn) => _turn = turn,
                Err(Outage(why)) => return ExecutionEnd::Outage(why),
            },
            Runs::InProgram(remote) => return self.run_in_program(execution, &*remote).await,
        }
        let handler = self.recording(handler, execution.name, &execution.incoming);
        let transaction = execution.transaction(&self, handler).map(Ok);
        self.context.links.bound(transaction).await.unwrap_or_else(from_database)
    }

    async fn find_rows(&self, incoming: &Incoming) -> Option<FoundRows> {
        found_rows::read(self, incoming).await
    }

    async fn store_rows(&self, event_id: Uuid, subscriber: &'static str, found: FoundRows) {
        if let Err(Outage(error)) = self.ask(found.store(&self.pool, event_id, subscriber, None)).await {
            tracing::warn!(subscriber, error, "the rows that a delivery has found are not recorded");
        }
    }

    const PARKS_AT_SHUTDOWN: bool = true;

    const SHARES: bool = true;

    async fn run_batch(self, units: Vec<Unit>) -> Result<Vec<Option<Verdict>>, BatchError> {
        // Only a single delivery checks whether a record under the unscoped id belongs to the same event.
        let unscoped: Vec<Uuid> = units.iter().filter_map(|unit| unit.incoming.unscoped_id()).collect();
        if !unscoped.is_empty() {
            let recorded = self.ask(claims::concluded(&self.pool, &unscoped)).await;
            if !recorded.is_ok_and(|recorded| recorded.is_empty()) {
                return Ok(vec![None; units.len()]);
            }
        }
        if units.iter().any(|unit| unit.subscriber.library().is_some_and(|it| it.gathering.is_some())) {
            return crate::sidecar::store::list::run(&self, units).await;
        }
        Ok(self.context.links.bound(batch::transaction(&self, &units)).await?)
    }

    async fn park_batch(self, units: Vec<(Unit, Setback)>) -> Result<Vec<Option<Verdict>>, Outage> {
        self.ask(pacing::park_all(&self, &units)).await
    }

    const QUEUES: bool = true;

    async fn queue(self, waiting: Vec<Waiting>) -> Result<Vec<bool>, Outage> {
        self.ask(dead_letter::queue::park_all(&self, &waiting)).await
    }

    async fn keep_key_order(&self, subscribers: &[&'static str], setting: &OrderSetting) {
        key_order::keep(self, subscribers, setting).await;
    }

    async fn pause(&self, subscriber: &str) -> Result<Option<Pause>, Outage> {
        self.ask(pacing::pause(self, subscriber)).await
    }

    fn checks_pause(&self, subscriber: &str) -> bool {
        crate::sidecar::store::shortcut::find(self, subscriber).is_some()
    }

    async fn reserve_start(&self, name: &str, rate: Rate, within: Duration) -> Result<Option<Duration>, Outage> {
        self.ask(pacing::reserve_start(&self.pool, name, rate, within)).await
    }

    async fn call_time_left(
        &self,
        event_id: Uuid,
        subscriber: &str,
        limit: Duration,
    ) -> Result<Option<Duration>, Outage> {
        self.ask(super::give_up::time_left(&self.pool, event_id, subscriber, limit)).await
    }

    async fn read_position(&self) -> Result<Option<ReadPosition>, Outage> {
        self.ask(read_position::load(&self.pool)).await
    }

    async fn store_read_position(&self, position: ReadPosition) -> Result<(), Outage> {
        self.ask(read_position::store(&self.pool, position)).await
    }

    async fn unexpired_from(&self, first: u64) -> Result<u64, Outage> {
        self.ask(erasure::gaps::unexpired_from(&self.pool, first)).await
    }

    async fn probe(&self) -> Result<(), Outage> {
        self.ask(sqlx::query_scalar!("select 1 as one").fetch_one(&self.pool)).await?;
        Ok(())
    }
}

impl SqlInbox {
    async fn run_in_program(&self, execution: Execution<Letter>, remote: &dyn RemoteClaim) -> ExecutionEnd {
        let ended = crate::sidecar::store::run(self, execution, remote, None).boxed().await;
        ended.unwrap_or_else(|Outage(why)| ExecutionEnd::Outage(why))
    }

    /// An outside call holds no connection, so the handler that records its result takes its turn for one only now.
    async fn connection_to_record(
        &self,
        subscriber: &'static str,
        call: &mut dyn PreparedCall,
    ) -> Result<Option<Held>, Postponed> {
        if !call.has_recording_handler() {
            return Ok(None);
        }
        let taking =
            tokio::time::timeout(patience::limit(CONNECTION_WITHIN), self.context.connections.take(subscriber));
        let postponed = |_| Postponed { delay: Duration::ZERO, why: "it waits for a free connection".to_owned() };
        uncounted::wait(taking).await.map_err(postponed)
    }

    /// Makes a handler's outside call, or gives it the stored result.
    pub(crate) async fn call_outside(
        &self,
        execution: &Execution<Letter>,
        call: &mut dyn PreparedCall,
    ) -> Result<(), ExecutionEnd> {
        let Execution { name, incoming, letter, .. } = execution;
        let delivery =
            calls::Delivery { subscriber: name, incoming, attempt: execution.attempt, is_letter: letter.is_some() };
        match self.context.links.bound(calls::make(self, delivery, call)).await {
            Ok(Called::Done) => Ok(()),
            Ok(Called::Overtaken) => Err(ExecutionEnd::Elsewhere),
            Err(failure) => Err(from_failure(failure)),
        }
    }
}

impl From<sqlx::Error> for Outage {
    /// Outside the handler's transaction the runtime's own statements fail only with the database.
    fn from(error: sqlx::Error) -> Self {
        Self(error.to_string())
    }
}

/// Whether to commit or roll back the transaction.
pub(super) enum TransactionEnd {
    Commit(Verdict),
    Stop(ExecutionEnd),
}

impl Execution<Letter> {
    async fn transaction(self, inbox: &SqlInbox, prepared: Box<dyn Prepared>) -> ExecutionEnd {
        let mut tx = match self.begin(inbox).await {
            Ok(tx) => tx,
            Err(ended) => return ended,
        };
        let step = match self.claim(inbox, &mut tx).await.transpose() {
            Some(step) => step,
            None => self.handle(inbox, &mut tx, prepared).await.map(TransactionEnd::Commit),
        };
        conclude(tx, step).await
    }

    /// Claims a delivery that another program will claim, and rolls back. So duplicates, order and held keys have one set of rules.
    /// `None` if nothing is in the program's way.
    pub(crate) async fn try_claim(&self, inbox: &SqlInbox) -> Option<ExecutionEnd> {
        let mut tx = match self.begin(inbox).await {
            Ok(tx) => tx,
            Err(ended) => return Some(ended),
        };
        match self.claim(inbox, &mut tx).await.transpose() {
            Some(step) => Some(conclude(tx, step).await),
            None => tx.rollback().await.err().map(|error| ExecutionEnd::Outage(error.to_string())),
        }
    }

    async fn begin(&self, inbox: &SqlInbox) -> Result<Tx, ExecutionEnd> {
        let cause = self.incoming.metadata().map_err(|error| ExecutionEnd::Undecodable(error.clone()))?;
        let begun = uncounted::wait(Tx::begin_reaction(&inbox.database, &inbox.context, self.name, cause)).await;
        begun.map_err(|error| ExecutionEnd::Outage(error.to_string()))
    }

    /// `None` if the delivery is claimed, and its handler may run.
    pub(super) async fn claim(&self, inbox: &SqlInbox, tx: &mut Tx) -> Result<Option<TransactionEnd>, Failure> {
        let event_id = self.incoming.id();
        let claim = match &self.letter {
            None => claims::claim(tx, event_id, self.name, self.incoming.key(), self.incoming.content()).await?,
            Some(letter) => letter.claim(tx, self.name, &self.incoming).await?,
        };
        if self.letter.is_none() && matches!(claim, Claim::Claimed | Claim::Behind(_) | Claim::Queued(_)) {
            held::admit(tx, &inbox.context, self.incoming.key()).await?;
        }
        Ok(Some(match claim {
            Claim::Claimed => return Ok(None),
            // A redelivery was counted before it was found settled.
            Claim::Duplicate if self.attempt > 1 && self.letter.is_none() => {
                super::attempts::forget(tx, event_id, self.name).await?;
                TransactionEnd::Commit(Verdict::Duplicate)
            }
            Claim::Duplicate => TransactionEnd::Stop(ExecutionEnd::Settled(Verdict::Duplicate)),
            Claim::Behind(event) => TransactionEnd::Stop(ExecutionEnd::Behind(event)),
            Claim::Queued(event) => TransactionEnd::Stop(ExecutionEnd::Queued(event)),
            Claim::Elsewhere => TransactionEnd::Stop(ExecutionEnd::Elsewhere),
        }))
    }

    /// Runs the handler of a claimed delivery, and records its result.
    pub(super) async fn handle(
        &self,
        inbox: &SqlInbox,
        tx: &mut Tx,
        prepared: Box<dyn Prepared>,
    ) -> Result<Verdict, Failure> {
        let event_id = self.incoming.id();
        flows::remember(tx, self.incoming.metadata().ok().as_slice()).await?;
        failpoints::hit("consume.after_inbox_insert");
        let begun = Instant::now();
        let handled = if held::concerns(&inbox.context, &self.incoming, self.letter.is_some()) {
            held::run(tx, self.name, &self.incoming, prepared).await?
        } else {
            prepared.run(tx).await?
        };
        self.incoming.handler_time.add(begun.elapsed());
        failpoints::hit("consume.after_effect_before_outbox");
        if self.attempt > 1 {
            super::attempts::forget(tx, event_id, self.name).await?;
        }
        if let Some(letter) = &self.letter {
            letter.settle(tx).await?;
        }
        if let Handled::NoEffect(reason) = handled {
            claims::record_no_effect(tx, event_id, self.name, reason).await?;
        }
        Ok(handled.into())
    }
}

async fn conclude(tx: Tx, step: Result<TransactionEnd, Failure>) -> ExecutionEnd {
    match step {
        Ok(TransactionEnd::Commit(verdict)) => {
            failpoints::hit("consume.before_commit");
            match tx.commit().await {
                Ok(()) => ExecutionEnd::Settled(verdict),
                Err(error) => from_database(error),
            }
        }
        Ok(TransactionEnd::Stop(ended)) => roll_back(tx, ended).await,
        Err(failure) => roll_back(tx, from_failure(failure)).await,
    }
}

async fn roll_back(tx: Tx, ended: ExecutionEnd) -> ExecutionEnd {
    match tx.rollback().await {
        Ok(()) => ended,
        // The connection is gone, and with it the transaction. The handler's result is void, since it ran without a database.
        Err(error) => ExecutionEnd::Outage(error.to_string()),
    }
}

/// Classifies a database error as an outage or a failure.
fn from_database(error: sqlx::Error) -> ExecutionEnd {
    if is_outage(&error) { ExecutionEnd::Outage(error.to_string()) } else { ExecutionEnd::Failed(Failure::from(error)) }
}

/// Classifies a handler's failure. One caused by an outage does not count against the handler.
pub(super) fn from_failure(failure: Failure) -> ExecutionEnd {
    match database_error(failure.error()) {
        Some(database) if is_outage(database) => ExecutionEnd::Outage(failure.to_string()),
        _ => ExecutionEnd::Failed(failure),
    }
}

impl Records for SqlInbox {
    async fn explain(&self, events: &[Uuid], _: &HashSet<&'static str>) -> anyhow::Result<Vec<Delivered>> {
        Ok(explain::deliveries(&self.pool, events).await?)
    }

    async fn blocked(&self, events: &[Uuid]) -> anyhow::Result<Vec<Blocked>> {
        Ok(explain::blocked(&self.pool, events).await?)
    }

    async fn set_pause(
        &self,
        subscriber: &str,
        change: &PauseChange,
        revision: Option<i64>,
    ) -> Result<bool, OperationError> {
        Ok(pacing::set_pause(&self.pool, subscriber, change, revision).await?)
    }

    async fn last_resume(&self, subscriber: &str) -> Result<Option<Resume>, OperationError> {
        Ok(pacing::last_resume(&self.pool, subscriber).await?)
    }

    async fn record_gap(&self, acceptance: &Acceptance) -> Result<(), OperationError> {
        Ok(read_position::record(&self.pool, acceptance).await?)
    }

    async fn parked(&self, subscriber: &str) -> Result<u64, OperationError> {
        Ok(pacing::parked(&self.pool, subscriber).await?)
    }

    fn pool(&self) -> Option<&PgPool> {
        Some(&self.pool)
    }
}
