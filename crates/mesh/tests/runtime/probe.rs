//! The test domain: the event `Opened`, and a scripted subscriber that reacts by publishing `Answered`.

use std::sync::Arc;
use std::time::Duration;

use envelope::Event;
use sagamesh::testing::HandlerTimeout;
use sagamesh::{Backoff, Failure, Handled, Policy, Rate, Received, Service, Subscriber, Tx};
use serde::{Deserialize, Serialize};
use sqlx::SqlSafeStr;
use sqlx::migrate::{Migration, MigrationType, Migrator};
use tokio::sync::watch;
use uuid::Uuid;

use crate::world::PATIENCE;

/// The name of the service, its event domain and its durable consumer.
pub(crate) const SERVICE: &str = "probe";

/// Something was opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) id: Uuid,
    pub(crate) n: u32,
}

impl Event for Opened {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "opened";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// Event `n` of a key.
pub(crate) fn opened(key: u128, n: u32) -> Opened {
    Opened { id: Uuid::from_u128(key), n }
}

/// The reaction to `Opened`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Answered {
    pub(crate) id: Uuid,
    pub(crate) n: u32,
}

impl Event for Answered {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "answered";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// The handler's behaviour after it has written its effect and published its answer.
#[derive(Debug, Clone)]
pub(crate) enum Act {
    /// Succeeds.
    Answer,
    /// Returns `Handled::NoEffect`.
    Nothing,
    /// Fails with a transient error.
    Fail(&'static str),
    /// Fails permanently, without retries.
    Reject,
    Panic,
    /// Asks for a retry after this time.
    RetryAfter(Duration),
    /// Fails with an outage: a dependency is unavailable.
    Outage,
    /// Never returns.
    Hang,
    /// Fires its own timeout, and never returns.
    TimeOut,
    /// Fires its own timeout, which finds it waiting for these statements.
    TimeOutIn(&'static str),
    /// Succeeds when the test releases it.
    Wait(watch::Receiver<bool>),
    /// Holds the transaction open for a while.
    Linger(Duration),
    /// Ignores a failed statement and returns success.
    SwallowError,
    /// Takes [`LOCK`], which is held until the transaction ends.
    Lock,
}

impl Act {
    /// Acts without a transaction.
    pub(crate) async fn perform(self) -> Result<Handled, Failure> {
        match self {
            Self::Answer => {}
            Self::Nothing => return Ok(Handled::NoEffect("no_need")),
            Self::Fail(why) => {
                let chained = why.split_once(": ").map(|(context, cause)| anyhow::anyhow!(cause).context(context));
                return Err(chained.unwrap_or_else(|| anyhow::anyhow!(why)).into());
            }
            Self::Reject => return Err(Failure::Reject(anyhow::anyhow!("not now, not ever"))),
            Self::RetryAfter(delay) => return Err(Failure::retry_after(delay, "too many requests")),
            Self::Panic => panic!("as scripted"),
            Self::Outage => return Err(Failure::Outage(anyhow::anyhow!("nobody answers"))),
            Self::Hang => std::future::pending().await,
            Self::TimeOut => {
                fire_timeout();
                std::future::pending::<()>().await;
            }
            Self::Wait(mut released) => drop(released.wait_for(|released| *released).await),
            Self::TimeOutIn(_) | Self::Linger(_) | Self::SwallowError | Self::Lock => {
                panic!("{self:?} needs a transaction")
            }
        }
        Ok(Handled::Effect)
    }
}

/// Ends the time of the handler that calls this.
pub(crate) fn fire_timeout() {
    HandlerTimeout::current().unwrap().fire();
}

/// A transaction-level advisory lock, which stands in for a contended row.
pub(crate) const LOCK: &str = "select pg_advisory_xact_lock(7)";

/// One run of the handler, whether or not it was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) event_id: Uuid,
    pub(crate) key: Uuid,
    pub(crate) n: u32,
    pub(crate) attempt: u32,
    /// The id of the answer that was published.
    pub(crate) answer: Uuid,
}

type Script = dyn Fn(&Received<Opened>) -> Act + Send + Sync;

/// Answers each `Opened`, then follows its script.
#[derive(Clone)]
pub(crate) struct AnswerOpened {
    script: Arc<Script>,
    policy: Policy,
    rate_limit: Option<Rate>,
    entries: watch::Sender<Vec<Entry>>,
}

impl AnswerOpened {
    /// Answers everything.
    pub(crate) fn always() -> Self {
        Self::script(|_| Act::Answer)
    }

    pub(crate) fn script(script: impl Fn(&Received<Opened>) -> Act + Send + Sync + 'static) -> Self {
        let backoff = Backoff { first: Duration::from_millis(50), longest: Duration::from_millis(200) };
        let policy = Policy { attempts_max: 4, backoff, ..Policy::default() };
        Self { script: Arc::new(script), policy, rate_limit: None, entries: watch::Sender::default() }
    }

    /// A subscriber with another script that shares these entries.
    pub(crate) fn then(&self, script: impl Fn(&Received<Opened>) -> Act + Send + Sync + 'static) -> Self {
        Self { script: Arc::new(script), ..self.clone() }
    }

    /// Raises the handler's timeout to the test's own limit.
    pub(crate) fn patient(self) -> Self {
        self.policy(|policy| policy.timeout = PATIENCE)
    }

    pub(crate) fn limited(self, rate: Rate) -> Self {
        Self { rate_limit: Some(rate), ..self }
    }

    pub(crate) fn policy(mut self, change: impl FnOnce(&mut Policy)) -> Self {
        change(&mut self.policy);
        self
    }

    /// Sets a fixed back-off between attempts. Both bounds are set, because `first` is capped at `longest`.
    pub(crate) fn waiting(self, wait: Duration) -> Self {
        self.policy(|policy| policy.backoff = Backoff { first: wait, longest: wait })
    }

    /// Every run of the handler so far, in order.
    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.entries.borrow().clone()
    }

    /// The event number and the attempt of each entry.
    pub(crate) fn runs(&self) -> Vec<(u32, u32)> {
        self.entries.borrow().iter().map(|entry| (entry.n, entry.attempt)).collect()
    }

    pub(crate) fn clear_entries(&self) {
        self.entries.send_modify(Vec::clear);
    }

    /// Waits until there are at least this many entries.
    pub(crate) async fn until(&self, runs: usize) {
        let mut entries = self.entries.subscribe();
        tokio::time::timeout(PATIENCE, entries.wait_for(|entries| entries.len() >= runs)).await.unwrap().unwrap();
    }

    /// Records a run of the handler.
    pub(crate) fn enter(&self, received: &Received<Opened>, answer: Uuid) {
        let Opened { id, n } = received.event;
        let entry = Entry { event_id: received.metadata.id, key: id, n, attempt: received.attempt, answer };
        self.entries.send_modify(|entries| entries.push(entry));
    }

    pub(crate) fn act(&self, received: &Received<Opened>) -> Act {
        (self.script)(received)
    }
}

impl Subscriber for AnswerOpened {
    type Event = Opened;
    const NAME: &'static str = "answer-opened";

    fn policy(&self) -> Policy {
        self.policy
    }

    fn rate_limit(&self) -> Option<Rate> {
        self.rate_limit
    }

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let Opened { id, n } = received.event;
        self.enter(&received, tx.publish(&Answered { id, n })?);
        sqlx::query("insert into effect (event_id, key, n) values ($1, $2, $3)")
            .bind(received.metadata.id)
            .bind(id)
            .bind(i64::from(n))
            .execute(&mut *tx)
            .await?;
        match self.act(&received) {
            Act::SwallowError => {
                let _ = sqlx::query("select 1 / 0").execute(&mut *tx).await;
            }
            Act::Lock => {
                sqlx::query(LOCK).execute(&mut *tx).await?;
            }
            Act::Linger(time) => hold_open(tx, time).await?,
            Act::TimeOutIn(statements) => {
                fire_timeout();
                sqlx::raw_sql(statements).execute(&mut *tx).await?;
            }
            act => return act.perform().await,
        }
        Ok(Handled::Effect)
    }
}

async fn hold_open(tx: &mut Tx, time: Duration) -> sqlx::Result<()> {
    sqlx::query("select pg_sleep($1)").bind(time.as_secs_f64()).execute(&mut *tx).await.map(drop)
}

/// The service without subscribers.
pub(crate) fn service() -> Service {
    service_named(SERVICE)
}

/// Another service with the same tables, for a test with several durable consumers.
pub(crate) fn service_named(name: &'static str) -> Service {
    Service::new(name, "test", migrations())
}

pub(crate) fn migrations() -> Migrator {
    // No unique key on the event id, so that a duplicate effect is visible.
    let sql = "create table effect (
                   position bigint generated always as identity primary key,
                   event_id uuid not null,
                   key uuid not null,
                   n bigint not null
               )";
    let tables = Migration::new(1, "probe".into(), MigrationType::Simple, sql.into_sql_str(), false);
    Migrator::with_migrations(vec![tables])
}
