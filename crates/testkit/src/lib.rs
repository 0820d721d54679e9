//! Throwaway PostgreSQL and NATS servers, child processes that cannot be left behind, a chaos proxy, and waits.
//!
//! Everything here starts real servers in private directories on private ports of 127.0.0.1, and takes them away again:
//! when the value is dropped, and also when the test that holds it is killed (see [`process`]). The programs come from the
//! `PATH`, or are installed once (see [`install`]).
//!
//! | | for |
//! |---|---|
//! | [`database()`] | a database of one test, cloned in milliseconds from a template with the migrations |
//! | [`Postgres`] | a server of one's own, to be killed and restarted |
//! | [`Pooler`] | a PgBouncer before it |
//! | [`Nats`], [`NatsCluster`] | one nats-server or three, with users, streams and consumers from files |
//! | [`StoreCopy`] | a nats-server that comes back with an older history |
//! | [`BadFlushes`], [`SmallDisk`] | a server whose disk is slow, fails, or is full |
//! | [`AdjustableClock`] | a program whose machine has the wrong time |
//! | [`ChildProcess`] | any program, with its output kept, to be stopped, killed, asked to finish |
//! | [`Proxy`] | a link that is slow, silent, cut or refused |
//! | [`bodies::variations`] | request bodies that are wrong in every place |
//! | [`wait::until`] | waiting on a predicate, with an error that says what was seen last |
//!
//! ```no_run
//! use std::time::Duration;
//! use testkit::{ChildProcess, Nats, NatsOptions, Program};
//!
//! # async fn example() -> testkit::Result<()> {
//! let nats = Nats::start(NatsOptions::new()).await?;
//! nats.apply("nats").await?;
//! let database = testkit::database("orders", |url| async move {
//!     let pool = sqlx::PgPool::connect(&url).await?;
//!     sqlx::raw_sql("create table orders (order_id uuid primary key)").execute(&pool).await?;
//!     Ok::<_, sqlx::Error>(())
//! })
//! .await?;
//! let orders = Program::new("orders", "target/debug/orders").env("ORDERS_NATS", nats.url()).env("ORDERS_DB", database.url());
//! let orders = ChildProcess::spawn(orders)?;
//! testkit::wait::until("a line of output", Duration::from_secs(10), || async {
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
pub use postgres::{Pooler, Postgres, PostgresOptions, PostgresReplica, TestDatabase, database};
pub use process::{ChildProcess, Program};
pub use proxy::{Direction, Proxy};
pub use smtp::Smtp;
pub use tls::{Signed, TlsFiles};
