//! The read model in PostgreSQL. `migrations/observer` describes its tables.
//!
//! Flows that agree in everything that a list filters by share a category with a count. A list merges index ranges of the
//! matching categories, so its cost does not grow with the number of flows. A filter by context reads `flow_context` instead.
//!
//! An event that belongs to another flow than its header names is stored under that flow. `moved_event` remembers the header,
//! because services and erasures know only that.

mod activity;
mod context;
mod counts;
mod derive;
mod erasure;
mod events;
mod flow;
mod index;
mod links;
mod neighbours;
mod page;
mod read;
mod relink;
mod write;

use std::time::Duration;

use anyhow::Context;
use sqlx::postgres::PgPoolOptions;
use sqlx::{FromRow, PgPool};
use time::OffsetDateTime;
use uuid::Uuid;

pub(crate) use activity::{Activity, Series, latency, minute_of};
pub(crate) use counts::Scope;
pub(crate) use derive::Derived;
pub(crate) use events::{Message, Row};
pub(crate) use flow::{Category, Counted, DEAD_LETTER, Explanation, FlowRecord};
pub(crate) use links::Moved;
pub(crate) use page::MessagePage;
pub(crate) use read::{ListPosition, PartCount, Snapshot};
pub(crate) use write::{Changes, Finished};

const CONNECTIONS_MAX: u32 = 8;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Every query on the large tables has an index. A plan that was cached while they were nearly empty would scan them
/// throughout a catch-up, which fills them faster than autovacuum analyses them.
const SESSION: &str = "set enable_seqscan = off; set enable_bitmapscan = off; set jit = off";

/// Takes the schema `observer` off the `search_path`. A role of that name has it first once it exists, so the migrator would
/// miss its table of applied migrations at the second start, and run them all again.
const SEARCH_PATH: &str =
    "select set_config('search_path', coalesce(string_agg(quote_ident(name), ', ' order by n), ''), false)
    from unnest(current_schemas(false)) with ordinality as schemas (name, n) where name <> 'observer'";

#[derive(Debug, Clone)]
pub(crate) struct Store {
    pool: PgPool,
}

/// The one row of `observer.checkpoint`.
#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct Checkpoint {
    #[sqlx(try_from = "i64")]
    pub(crate) stream_sequence: u64,
    pub(crate) stored_at_ns: i64,
    pub(crate) stream_created: Option<OffsetDateTime>,
    pub(crate) declarations: String,
    pub(crate) rederive_from: Option<Uuid>,
    pub(crate) reset_at: Option<OffsetDateTime>,
    pub(crate) reset_reason: Option<String>,
}

impl Store {
    /// Connects, and brings the tables up to date.
    pub(crate) async fn open(url: &str) -> anyhow::Result<Self> {
        let pool = PgPoolOptions::new()
            .max_connections(CONNECTIONS_MAX)
            .acquire_timeout(CONNECT_TIMEOUT)
            .after_connect(|connection, _| {
                Box::pin(async move {
                    sqlx::Executor::execute(&mut *connection, SESSION).await?;
                    sqlx::Executor::execute(connection, SEARCH_PATH).await.map(drop)
                })
            })
            .connect(url)
            .await
            .context("cannot connect to the observer's database")?;
        let mut migrator = sqlx::migrate!("./migrations");
        // An older build keeps starting during a roll-out, and after a roll-back.
        migrator.set_ignore_missing(true);
        migrator.run(&pool).await.context("cannot migrate the observer's database")?;
        Ok(Self { pool })
    }

    pub(crate) async fn checkpoint(&self) -> sqlx::Result<Checkpoint> {
        sqlx::query_as("select * from observer.checkpoint").fetch_one(&self.pool).await
    }
}

/// PostgreSQL's text cannot hold NUL, and one such key must not stop the observer.
fn storable(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
