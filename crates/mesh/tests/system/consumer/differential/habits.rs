//! A subscriber and an operation whose handlers are composed of ordinary habits.

use std::sync::Arc;

use anyhow::anyhow;
use envelope::ContextKey;
use sagamesh::http::{NoBody, Operation, Problem, Reply};
use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use sqlx::{Connection, PgPool};
use uuid::Uuid;

use crate::probe::{Answered, Opened};

const USER: ContextKey<u32> = ContextKey::new("user");

/// `seen` has what each handler found. Each tenant owns another number of secrets. The policy does not apply to a superuser, so the
/// secrets are read through a view that another role owns.
pub(super) const TABLES: &str = "
    create table seen (n bigint, place int, found text);
    create table secret as select unnest('{t0, t1, t1, t2, t2, t2}'::text[]) as tenant;
    alter table secret enable row level security;
    create policy own on secret using (tenant = current_setting('app.tenant', true));
    create view own_secret as select * from secret;
    alter view own_secret owner to pg_read_all_data;
    create table wish (n bigint);
    create table account as select 0::bigint as version, now() as updated_at;
    create table parent (n bigint primary key);
    create table child (n bigint references parent deferrable initially deferred);";

/// The settings that the application's pool makes.
pub(super) const ON_CONNECT: &str = "set app.tenant = 't1'; set time zone 'Asia/Tokyo';";

const SETTINGS: &str = "
    select concat_ws(' ', $1, current_setting('app.tenant'), current_setting('TimeZone'), current_setting('transaction_isolation'))";
const SET_TENANT: &str = "select set_config('app.tenant', 't' || $1 % 3, true)";
const OWN_ROWS: &str = "select count(*) || ' for ' || $1 from seen where xmin = pg_current_xact_id()::xid";
const INSERT_PARENT: &str = "insert into parent values ($1) on conflict do nothing";
const INSERT_CHILD: &str = "insert into child values ($1)";

#[derive(Debug, Clone, Copy)]
pub(super) enum Habit {
    ShowsAttempt,
    ShowsSettings,
    CountsSecrets,
    SetsContext,
    Publishes,
    UpdatesAccount,
    Wishes,
    WishesWhileLocked,
    InsertsParentFirst,
    InsertsChildFirst,
    LeavesOrphan,
    RemovesOrphans,
    SetsTenant,
    SetsTenantOnConnection,
    CountsOwnRows,
    CatchesInSavepoint,
    IgnoresLock,
    IgnoresDelay,
    Fails,
    Rejects,
    HangsInStatement,
    HangsInDeferredWrite,
    HangsInProgram,
}

impl Habit {
    pub(super) const ORDINARY: [Self; 5] =
        [Self::ShowsAttempt, Self::ShowsSettings, Self::CountsSecrets, Self::SetsContext, Self::Publishes];
}

/// Does for the number `n` what `habits_of` gives for it.
#[derive(Clone)]
pub(super) struct Habitual {
    pub(super) habits_of: Arc<dyn Fn(u32) -> Vec<Habit> + Send + Sync>,
    /// For the transactions that hold locks against the handlers.
    pub(super) pool: PgPool,
}

impl Habitual {
    async fn run(&self, tx: &mut Tx, n: u32, attempt: u32) -> Result<Vec<String>, Failure> {
        let mut all = Vec::new();
        for (habit, place) in (self.habits_of)(n).into_iter().zip(0_i32..) {
            let found = format!("{habit:?} {}", self.follow(tx, habit, n, attempt).await?);
            tx.defer("insert into seen values ($1, $2, $3)").bind(i64::from(n)).bind(place).bind(&found).await?;
            all.push(found);
        }
        Ok(all)
    }

    /// Returns what the handler has found out, if anything.
    async fn follow(&self, tx: &mut Tx, habit: Habit, n: u32, attempt: u32) -> Result<String, Failure> {
        let number = i64::from(n);
        if matches!(habit, Habit::IgnoresLock | Habit::WishesWhileLocked) {
            self.hold_lock(number).await?;
        }
        match habit {
            Habit::ShowsAttempt => return Ok(attempt.to_string()),
            Habit::ShowsSettings => return text(tx, SETTINGS, number).await,
            Habit::CountsSecrets => return text(tx, "select count(*) || ' for ' || $1 from own_secret", number).await,
            Habit::SetsTenant => return text(tx, SET_TENANT, number).await,
            Habit::SetsTenantOnConnection => {
                sqlx::query(SET_TENANT).bind(number).execute(&mut **tx).await?;
            }
            Habit::CountsOwnRows => return text(tx, OWN_ROWS, number).await,
            Habit::CatchesInSavepoint => return catching(tx, "select 1 / ($1 % 2)", number).await,
            Habit::IgnoresLock => return Ok(ignoring(tx, "select pg_advisory_xact_lock($1)", number).await),
            Habit::IgnoresDelay => return Ok(ignoring(tx, "select $1, pg_sleep(1.2)", number).await),
            Habit::UpdatesAccount => tx.defer("update account set version = version + 1").await?,
            Habit::InsertsParentFirst => insert(tx, [INSERT_PARENT, INSERT_CHILD], number).await?,
            Habit::InsertsChildFirst => insert(tx, [INSERT_CHILD, INSERT_PARENT], number + 1_000).await?,
            Habit::LeavesOrphan => tx.defer(INSERT_CHILD).bind(-number).await?,
            Habit::RemovesOrphans => tx.defer("delete from child where n < 0").await?,
            Habit::SetsContext => tx.set_context(USER, &n)?,
            Habit::Publishes => drop(tx.publish(&Answered { id: Uuid::from_u128(u128::from(n) + 1), n })?),
            Habit::Wishes | Habit::WishesWhileLocked => tx.defer("insert into wish values ($1)").bind(number).await?,
            Habit::Fails => return Err(Failure::Retry(anyhow!("failed"))),
            Habit::Rejects => return Err(Failure::Reject(anyhow!("rejected"))),
            Habit::HangsInStatement => return text(tx, "select $1::text from pg_sleep(3600)", number).await,
            Habit::HangsInDeferredWrite => tx.defer("insert into wish select 0 from pg_sleep(3600)").await?,
            Habit::HangsInProgram => std::future::pending().await,
        }
        Ok(String::new())
    }

    /// Takes the lock `number` in another transaction, for longer than a batch waits.
    async fn hold_lock(&self, number: i64) -> sqlx::Result<()> {
        let mut other = self.pool.begin().await?;
        sqlx::query("select pg_advisory_xact_lock($1)").bind(number).execute(&mut *other).await?;
        tokio::spawn(async move { sqlx::query("select pg_sleep(0.25)").execute(&mut *other).await });
        Ok(())
    }
}

async fn text(tx: &mut Tx, sql: &'static str, number: i64) -> Result<String, Failure> {
    Ok(sqlx::query_scalar(sql).bind(number).fetch_one(&mut *tx).await?)
}

async fn insert(tx: &mut Tx, statements: [&'static str; 2], number: i64) -> sqlx::Result<()> {
    for sql in statements {
        sqlx::query(sql).bind(number).execute(&mut *tx).await?;
    }
    Ok(())
}

/// Takes any error for a refusal.
async fn ignoring(tx: &mut Tx, sql: &'static str, number: i64) -> String {
    sqlx::query(sql).bind(number).execute(&mut *tx).await.map_or("refused", |_| "done").to_owned()
}

/// Runs a statement in a savepoint, and takes any error for a refusal.
async fn catching(tx: &mut Tx, sql: &'static str, number: i64) -> Result<String, Failure> {
    let mut savepoint = tx.begin().await?;
    if sqlx::query(sql).bind(number).execute(&mut *savepoint).await.is_err() {
        savepoint.rollback().await?;
        return Ok("refused".to_owned());
    }
    savepoint.commit().await?;
    Ok("done".to_owned())
}

impl Subscriber for Habitual {
    type Event = Opened;
    const NAME: &'static str = "habitual";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        self.run(tx, received.event.n, received.attempt).await.map(|_| Handled::Effect)
    }
}

impl Operation for Habitual {
    const NAME: &'static str = "ask";
    const SHARES_TRANSACTIONS: bool = true;
    type Path = u32;
    type Body = NoBody;

    async fn execute(&self, tx: &mut Tx, n: u32, _: NoBody) -> Result<Reply, Problem> {
        let found = self.run(tx, n, 1).await.map_err(|failure| Problem::conflict(failure.to_string()))?;
        Ok(Reply::ok(&found))
    }
}
