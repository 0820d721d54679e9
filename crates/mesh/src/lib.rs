//! The runtime of a service on the mesh.
//!
//! A service is its subscribers, its HTTP operations and its timers; this crate gives it a transaction that can publish
//! ([`Tx`]), the relay that carries committed facts to the stream, the consumer that delivers facts to subscribers once,
//! and the process around them. Data flows one way: request, transaction, outbox, relay, stream, consumer, inbox and
//! handler in one transaction, acknowledgement.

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
mod runtime;
mod store;
#[cfg(feature = "testing")]
pub mod testing;

pub use base::backoff::Backoff;
pub use base::context::ServiceContext;
pub use base::ops::{Ops, OpsEvent};
pub use base::{clock, config, telemetry};
pub use contracts::{Publishes, publishes};
pub use delivery::{DeadReason, ParkReason, Retry, RetryCause, Verdict};
pub use handler::failure::{Failure, OrReject};
pub use handler::kv::Kv;
pub use handler::mesh::Mesh;
pub use handler::replayable::{Redo, Replay};
pub use handler::subscriber::{BatchSubscriber, Handled, Policy, Received, Subscriber};
pub use handler::timer::{Progress, Timer};
pub use handler::tx::{Cause, Tx};
pub use nats::STREAM;
pub use nats::bucket::{Bucket, Found, KvError, Lifetime};
pub use outbox::PublishError;
pub use postgres::schema::SchemaError;
pub use replay::StoredEvent;
pub use runtime::kv_service::KvService;
pub use runtime::service::Service;
