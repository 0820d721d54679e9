//! Throwaway PostgreSQL and NATS servers, child processes that cannot be left behind, a chaos proxy, and waits.
//!
//! Servers are real, and run in private directories on private ports of 127.0.0.1. They are cleaned up when their value is
//! dropped, and also when the test is killed (see [`process`]). The programs come from the `PATH`, or are installed once (see
//! [`install`]).
//!
//! | Item | Provides |
//! |---|---|
//! | [`database()`] | a database for one test, cloned in milliseconds from a migrated template |
//! | [`Postgres`] | a private server that can be killed and restarted |
//! | [`Pooler`] | a PgBouncer in front of it |
//! | [`Nats`], [`NatsCluster`] | one nats-server or three, with users, and streams and consumers from files |
//! | [`StoreCopy`] | a backup of a nats-server's store, to restore an older history |
//! | [`BadFlushes`], [`SmallDisk`] | a slow, failing or full disk for one server |
//! | [`AdjustableClock`] | clock skew for one program |
//! | [`ChildProcess`] | any program, with captured output, that can be paused, terminated or killed |
//! | [`Proxy`] | a link that is slow, silent, cut or refused |
//! | [`bodies::variations`] | request bodies that are malformed at every position |
//! | [`wait::until`] | waiting on a predicate, with an error that shows the last observed state |
//!
//! ```no_run
//! use std::time::Duration;
//! use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Program};
//!
//! # async fn example() -> sagamesh_testkit::Result<()> {
//! let nats = Nats::start(NatsOptions::new()).await?;
//! nats.apply("nats").await?;
//! let database = sagamesh_testkit::database("orders", |url| async move {
//!     let pool = sqlx::PgPool::connect(&url).await?;
//!     sqlx::raw_sql("create table orders (order_id uuid primary key)").execute(&pool).await?;
//!     Ok::<_, sqlx::Error>(())
//! })
//! .await?;
//! let orders = Program::new("orders", "target/debug/orders").env("ORDERS_NATS", nats.url()).env("ORDERS_DB", database.url());
//! let orders = ChildProcess::spawn(orders)?;
//! sagamesh_testkit::wait::until("a line of output", Duration::from_secs(10), || async {
//!     if orders.log_tail(1).is_empty() { Err("nothing") } else { Ok(()) }
//! })
//! .await?;
//! # Ok(())
//! # }
//! ```

mod account;
pub mod bodies;
mod clock;
mod disk;
mod error;
mod guard;
pub mod install;
pub mod nats;
mod port;
pub mod postgres;
pub mod process;
pub mod proxy;
pub mod scratch;
pub mod smtp;
mod tls;
pub mod wait;

pub use clock::AdjustableClock;
pub use disk::{BadFlushes, SmallDisk};
pub use error::{Error, Result};
pub use nats::{Nats, NatsCluster, NatsIdentity, NatsOptions, NatsUser, StoreCopy};
pub use postgres::{Pooler, Postgres, PostgresBackup, PostgresOptions, PostgresReplica, TestDatabase, database};
pub use process::{ChildProcess, Program};
pub use proxy::{Direction, Proxy};
pub use smtp::Smtp;
pub use tls::{Signed, TlsFiles};
