//! A runtime for event-driven services on PostgreSQL and NATS JetStream.
//!
//! A [`Service`] consists of [`Subscriber`]s, HTTP [`Operation`](http::Operation)s and [`Timer`]s. This crate provides a
//! transaction that can publish events ([`Tx`]), the relay that moves committed events from the outbox to the stream, the
//! consumer that delivers events to subscribers and deduplicates them, and the process that runs all of these. Data flows one
//! way: request, transaction, outbox, relay, stream, consumer, inbox and handler in one transaction, acknowledgement.
//!
//! # Examples
//! A service that books a flight for every requested trip:
//!
//! ```no_run
//! use envelope::Event;
//! use mesh::{Failure, Handled, Received, Service, Subscriber, Tx};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! struct TripRequested {
//!     trip: String,
//! }
//!
//! impl Event for TripRequested {
//!     const DOMAIN: &'static str = "trips";
//!     const NAME: &'static str = "trip_requested";
//!     const MAJOR: u16 = 1;
//!     const REVISION: u16 = 1;
//!
//!     fn key(&self) -> String {
//!         self.trip.clone()
//!     }
//! }
//!
//! struct BookFlight;
//!
//! impl Subscriber for BookFlight {
//!     type Event = TripRequested;
//!     const NAME: &'static str = "book-flight";
//!
//!     async fn handle(&self, tx: &mut Tx, received: Received<TripRequested>) -> Result<Handled, Failure> {
//!         sqlx::query("insert into booking (trip) values ($1)").bind(&received.event.trip).execute(&mut **tx).await?;
//!         Ok(Handled::Effect)
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> std::process::ExitCode {
//! #   let migrations = sqlx::migrate::Migrator::DEFAULT;
//!     // `migrations` is usually `sqlx::migrate!()`.
//!     Service::new("flights", "1.0.0", migrations).subscribe(BookFlight).main().await
//! }
//! ```
//!
//! Most projects use `#[derive(Event)]` from the crate `contracts` instead of implementing `Event` by hand. A handler then
//! lists the events that it publishes in [`Subscriber::PUBLISHES`].

mod admin;
mod base;
mod consumer;
mod delivery;
mod handler;
pub mod http;
mod maintenance;
mod nats;
mod outbox;
mod postgres;
mod recovery;
mod runtime;
mod store;
#[cfg(feature = "testing")]
pub mod testing;

#[cfg(feature = "shared-features")]
use shared_features as _;

pub use base::backoff::Backoff;
pub use base::context::ServiceContext;
pub use base::ops::{Ops, OpsEvent};
pub use base::{clock, config, telemetry};
pub use contracts::{Publishes, publishes};
pub use delivery::{DeadReason, ParkReason, Retry, RetryCause, Verdict};
pub use handler::call::{Call, CallSubscriber};
pub use handler::failure::{Failure, OrReject};
pub use handler::kv::Kv;
pub use handler::mesh::Mesh;
pub use handler::replayable::{Redo, Replay};
pub use handler::subscriber::{BatchSubscriber, Handled, Policy, Received, Subscriber};
pub use handler::timer::{Progress, Timer};
pub use handler::tx::publisher::Publisher;
pub use handler::tx::scheduling::OutboxError;
pub use handler::tx::{Cause, Tx};
pub use nats::STREAM;
pub use nats::bucket::{Bucket, Found, KvError, Lifetime};
pub use outbox::PublishError;
pub use outbox::schedule::Due;
pub use postgres::schema::SchemaError;
pub use replay::StoredEvent;
pub use runtime::embedded::Embedded;
pub use runtime::kv_service::KvService;
pub use runtime::service::Service;
