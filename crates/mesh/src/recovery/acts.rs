//! Redoes the acts of operators that the database has lost, or reports them as dead letters.
//!
//! The stream does not show where an act belongs among the deliveries, but the database does as they are redone. So an
//! act waits until its subject is back: the scheduled event with its id, or the saga state after as many steps.
//!
//! A correction is lost if the state does not come back as it was, or if it set a personal value or one of over 4 KB, which its
//! record lacks. The state's key is then held, and the lost steps that followed become dead letters. Firing or cancelling a
//! scheduled event is lost if that event does not come back, and its key is held. Publishing is lost if the event had not reached
//! the stream, and holds nothing. If only the record had not, the act gets a new one, with the operator `unknown`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::anyhow;
use capture::StoredEvent;
use envelope::FlowContext;
use ordering::recovery::{Handler, Missed};
use protocol::act::{Change, Done, EMITTER, Edit, Found, Record, is_record};
use uuid::Uuid;

use super::RecoveryError;
use super::hold::{self, Subject};
use super::sent::{self, Fence};
use crate::base::context::ServiceContext;
use crate::handler::act::correction::Correction;
use crate::handler::act::{self, edit};
use crate::handler::failure::Failure;
use crate::handler::saga::outline::SagaOutline;
use crate::handler::saga::table::{self, Row};
use crate::handler::tx::{Database, Tx};
use crate::outbox::PublishError;
use crate::outbox::schedule::changes::spellings;
use crate::outbox::schedule::timers;

/// The lost acts of one recovery.
pub(super) struct LostActs {
    writer: Writer,
    sagas: Vec<SagaOutline>,
    /// The acts whose subjects are not back yet.
    waiting: Mutex<Vec<LostAct>>,
    /// The corrections that could not be redone. No step may run on their states.
    lost: Mutex<Vec<LostAct>>,
}

#[derive(Clone)]
struct LostAct {
    record: StoredEvent,
    done: Done,
}

/// Runs each transaction in a task of its own, since a recovery may be cancelled.
#[derive(Clone)]
struct Writer {
    database: Database,
    context: Arc<ServiceContext>,
    fence: Arc<Fence>,
}

impl LostActs {
    pub(super) fn new(
        database: Database,
        context: Arc<ServiceContext>,
        fence: Arc<Fence>,
        sagas: Vec<SagaOutline>,
    ) -> Self {
        Self { writer: Writer { database, context, fence }, sagas, waiting: Mutex::default(), lost: Mutex::default() }
    }

    /// Takes the events that lost acts have published, and redoes the acts that need not wait.
    pub(super) async fn begin(&self, events: Vec<StoredEvent>) -> Result<(), RecoveryError> {
        let mut acts: BTreeMap<Uuid, Vec<StoredEvent>> = BTreeMap::new();
        for event in events {
            acts.entry(event.metadata().causation_id.unwrap_or(event.id())).or_default().push(event);
        }
        for mut events in acts.into_values() {
            events.sort_by_key(|event| event.metadata().hops);
            let Some(first) = events.first() else { continue };
            match Record::read(first.metadata(), &first.raw().body).map(|record| record.done) {
                Some(Done::Published { event, event_id, .. }) => self.restore(events, &event, event_id).await?,
                Some(done) => lock(&self.waiting).push(LostAct { record: first.clone(), done }),
                None if is_record(first.metadata()) => {
                    lock(&self.waiting).push(LostAct { record: first.clone(), done: Done::Unknown });
                }
                None => self.writer.commit(events, None).await?,
            }
        }
        // A correction that ends its saga cancels scheduled events, so the acts on those go first.
        lock(&self.waiting).sort_by_key(|act| (act.correction().map(|it| it.found.steps), act.record.sequence()));
        self.redo_due().await
    }

    /// The only effect of a published event is that event. The record lacks its body, so it cannot be published again.
    async fn restore(&self, events: Vec<StoredEvent>, name: &str, event_id: Uuid) -> Result<(), RecoveryError> {
        if events.iter().any(|event| event.id() == event_id) || self.is_sent(event_id).await? {
            return self.writer.commit(events, None).await;
        }
        self.writer.report(events, None, &format!("{name} had not reached the stream")).await
    }

    /// Whether an act still waits for deliveries, which then have to run one at a time.
    pub(super) fn is_waiting(&self) -> bool {
        !lock(&self.waiting).is_empty()
    }

    /// Redoes the acts whose subjects are back. It must run between any two transactions of a recovery.
    pub(super) async fn redo_due(&self) -> Result<(), RecoveryError> {
        let waiting = lock(&self.waiting).clone();
        if waiting.is_empty() {
            return Ok(());
        }
        let pool = self.writer.database.pool();
        let keys: Vec<String> = waiting.iter().filter_map(LostAct::key).map(str::to_owned).collect();
        let scheduled = timers::ids(pool, &keys).await?;
        let mut steps = self.steps(&keys).await?;
        for act in waiting {
            if act.timer().is_some_and(|event_id| scheduled.contains(&event_id)) {
                self.writer.commit(vec![act.record.clone()], None).await?;
            } else if let Some(recorded) = act.correction()
                && let Some(steps) = steps.get_mut(&(recorded.saga.to_owned(), recorded.key.to_owned()))
                && *steps >= recorded.found.steps
            {
                *steps += 1;
                self.correct(&act, recorded).await?;
            } else {
                continue;
            }
            lock(&self.waiting).retain(|other| other.record.id() != act.record.id());
        }
        Ok(())
    }

    async fn correct(&self, act: &LostAct, recorded: Recorded<'_>) -> Result<(), RecoveryError> {
        let row = table::read(self.writer.database.pool(), recorded.saga, recorded.key).await?;
        match self.correction(recorded, row).await {
            Ok(correction) => self.writer.commit(vec![act.record.clone()], Some(correction)).await,
            Err(Failure::Outage(error)) => Err(RecoveryError::Outage(format!("{error:#}"))),
            Err(failure) => self.give_up(act, &failure.to_string()).await,
        }
    }

    async fn correction(&self, recorded: Recorded<'_>, row: Option<Row>) -> Result<Correction, Failure> {
        let refuse = |why: &'static str| Failure::Reject(anyhow!(why));
        let saga = self.sagas.iter().find(|saga| saga.name == recorded.saga);
        let saga = saga.ok_or_else(|| refuse("this build does not have the saga"))?;
        let edits: Option<Vec<Edit>> = recorded.changes.iter().map(edit::of_change).collect();
        let edits = edits.ok_or_else(|| refuse("its record lacks a value that is personal or too long"))?;
        let row = row.filter(|row| edit::is_found(row, recorded.found));
        Correction::new(saga, row.ok_or_else(|| refuse("the state is not the one that it had found"))?, &edits).await
    }

    /// Applies the corrections that are due on a supposed state, before the step for the event at `sequence`. `None` if
    /// one cannot be redone there, or if the step would pass one.
    pub(super) async fn rehearse(&self, saga: &str, mut row: Row, sequence: u64) -> Result<Option<Row>, RecoveryError> {
        let waiting = lock(&self.waiting).clone();
        for act in &waiting {
            let Some(recorded) = act.correction().filter(|it| it.is_of(saga, &row.key)) else { continue };
            if row.steps < recorded.found.steps && act.record.sequence() < sequence {
                return Ok(None);
            }
            if row.steps == recorded.found.steps {
                match self.correction(recorded, Some(row)).await {
                    Ok(correction) => row = correction.row_after(&correction.before),
                    Err(Failure::Outage(error)) => return Err(RecoveryError::Outage(format!("{error:#}"))),
                    Err(_) => return Ok(None),
                }
            }
        }
        Ok(Some(row))
    }

    /// Whether a delivery is a step that would run without a correction which had preceded it.
    pub(super) fn holds_back(&self, missed: &Missed) -> bool {
        let Handler::Step { state, .. } = &missed.handler else { return false };
        let Some((saga, key)) = state.split_once(' ') else { return false };
        let is_of_state = |act: &LostAct| act.correction().is_some_and(|recorded| recorded.is_of(saga, key));
        let precedes = |act: &LostAct| is_of_state(act) && act.record.sequence() < missed.sequence;
        lock(&self.lost).iter().any(is_of_state) || lock(&self.waiting).iter().any(precedes)
    }

    /// Redoes the last acts, and reports those whose subjects have not come back.
    pub(super) async fn finish(&self) -> Result<(), RecoveryError> {
        self.redo_due().await?;
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        for act in waiting {
            match &act.done {
                Done::Fired { event_id, .. } if self.is_sent(*event_id).await? => {
                    self.writer.commit(vec![act.record.clone()], None).await?;
                }
                Done::Fired { event, .. } | Done::Unscheduled { event, .. } => {
                    self.give_up(&act, &format!("{event} is not scheduled now, and may be scheduled again")).await?;
                }
                Done::Corrected { .. } => self.give_up(&act, "the steps before it were not all redone").await?,
                _ => self.give_up(&act, "this build does not know that kind of act").await?,
            }
        }
        Ok(())
    }

    /// Reports an act as lost, and holds the key of its subject until an operator has decided.
    async fn give_up(&self, act: &LostAct, why: &str) -> Result<(), RecoveryError> {
        self.writer.report(vec![act.record.clone()], act.key().map(str::to_owned), why).await?;
        lock(&self.lost).push(act.clone());
        Ok(())
    }

    /// The number of steps of each state with one of these keys, by saga and key.
    async fn steps(&self, keys: &[String]) -> sqlx::Result<BTreeMap<(String, String), i64>> {
        let sagas: Vec<&str> = self.sagas.iter().map(|saga| saga.name).collect();
        let select = sqlx::query!(
            "select saga, key, steps from mesh.saga_state where saga = any ($1) and key = any ($2)",
            &sagas as &[&str],
            keys
        );
        let rows = select.fetch_all(self.writer.database.pool()).await?;
        Ok(rows.into_iter().map(|row| ((row.saga, row.key), row.steps)).collect())
    }

    async fn is_sent(&self, event_id: Uuid) -> sqlx::Result<bool> {
        let select = sqlx::query_scalar!(
            r#"select exists (select from mesh.outbox_sent where event_id = $1) as "is_sent!""#,
            event_id
        );
        select.fetch_one(self.writer.database.pool()).await
    }
}

/// The parts of [`Done::Corrected`].
#[derive(Clone, Copy)]
struct Recorded<'a> {
    saga: &'a str,
    key: &'a str,
    found: &'a Found,
    changes: &'a [Change],
}

impl Recorded<'_> {
    /// A UUID is one key in both cases.
    fn is_of(self, saga: &str, key: &str) -> bool {
        self.saga == saga && spellings(self.key).contains(key)
    }
}

impl LostAct {
    /// The key of its subject.
    fn key(&self) -> Option<&str> {
        match &self.done {
            Done::Fired { key, .. } | Done::Unscheduled { key, .. } | Done::Corrected { key, .. } => Some(key),
            _ => None,
        }
    }

    fn timer(&self) -> Option<Uuid> {
        match &self.done {
            Done::Fired { event_id, .. } | Done::Unscheduled { event_id, .. } => Some(*event_id),
            _ => None,
        }
    }

    fn correction(&self) -> Option<Recorded<'_>> {
        let Done::Corrected { saga, key, found, changes } = &self.done else { return None };
        Some(Recorded { saga, key, found, changes })
    }
}

impl Writer {
    /// Commits an act's effect, and records its `events` as sent. The first is its record, if the stream has that.
    async fn commit(&self, events: Vec<StoredEvent>, correction: Option<Correction>) -> Result<(), RecoveryError> {
        let writer = self.clone();
        self.apart(async move {
            let Some(first) = events.first() else { return Ok(()) };
            let mut tx = Tx::begin_upkeep(&writer.database, &writer.context, EMITTER, first.id()).await?;
            let written = writer.write(&mut tx, &events, correction.as_ref()).await;
            if written.is_ok() {
                tx.commit().await?;
            } else {
                tx.rollback().await?;
            }
            written
        })
        .await
    }

    async fn write(
        &self,
        tx: &mut Tx,
        events: &[StoredEvent],
        correction: Option<&Correction>,
    ) -> Result<(), RecoveryError> {
        if !self.fence.holds(tx).await? {
            return Err(RecoveryError::NotOurs);
        }
        if let Some(correction) = correction {
            correction.store(tx).await?.ok_or(RecoveryError::NotOurs)?;
        }
        for event in events {
            sent::record(tx, &self.fence, event).await?;
            if let Some(record) = Record::read(event.metadata(), &event.raw().body) {
                act::repeat_on_timer(tx, &record.done, Some(event.metadata().time.as_offset())).await?;
            }
        }
        match events.last().and_then(|event| Some((event, event.metadata().causation_id?))) {
            Some((event, act_id)) if tx.claim_act(act_id).await? => {
                replace_record(tx, act_id, event).map_err(|error| RecoveryError::Outage(error.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Makes a dead letter of an act's record, which holds `key` too.
    async fn report(&self, events: Vec<StoredEvent>, key: Option<String>, why: &str) -> Result<(), RecoveryError> {
        let detail = format!("this act of an operator was lost, because {why}; act again if need be, and discard this");
        let Self { database, context, fence } = self.clone();
        self.apart(hold::with_detail(
            database,
            context,
            fence,
            events,
            key.map_or(Subject::Events, Subject::Key),
            detail,
        ))
        .await
    }

    async fn apart(
        &self,
        transaction: impl Future<Output = Result<(), RecoveryError>> + Send + 'static,
    ) -> Result<(), RecoveryError> {
        let ended = tokio::spawn(self.context.links.bound(transaction)).await;
        ended.map_err(|error| RecoveryError::Outage(error.to_string()))?
    }
}

/// Stages a record for a published event whose own record has not reached the stream, so that the event has its cause.
fn replace_record(tx: &mut Tx, act_id: Uuid, event: &StoredEvent) -> Result<(), PublishError> {
    let metadata = event.metadata();
    let record = tx.enter_act(act_id, metadata.correlation_id, FlowContext::of(metadata).headers().collect())?;
    let done = Done::Published {
        event: metadata.event_type.qualified_name(),
        key: metadata.key.clone(),
        event_id: event.id(),
    };
    let because = "the operator's name and reason were lost in a failover".to_owned();
    tx.record_act(&record, envelope::encode_body(&Record::new("unknown".to_owned(), because, done))?)
}

fn lock(acts: &Mutex<Vec<LostAct>>) -> MutexGuard<'_, Vec<LostAct>> {
    acts.lock().unwrap_or_else(PoisonError::into_inner)
}
