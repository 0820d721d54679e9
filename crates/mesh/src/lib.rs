//! A runtime for event-driven services on PostgreSQL and NATS JetStream.
//!
//! A service commits its changes together with the events that describe them. A relay publishes those events, and other services
//! consume them in their own transactions. This page is a tour; `meshctl init` creates a project that its examples paste into.
//!
//! # Define events
//! An event is a struct in the project's crate `events`. Events with the same key are delivered in order.
//!
//! ```
//! use sagamesh_contracts::Event;
//!
//! #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, Event)]
//! #[event(domain = "hotels", key = trip_id)]
//! pub struct RoomBooked {
//!     pub trip_id: uuid::Uuid,
//! }
//! ```
//!
//! # Consume and publish
//! A [subscriber](macro@subscriber) is a function. Its writes and the events that it publishes are one commit, which happens once
//! however often the event is delivered. An error rolls everything back, and the delivery is retried.
//!
//! ```no_run
//! # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
//! # #[event(domain = "trips", key = trip_id)]
//! # pub struct TripRequested { trip_id: uuid::Uuid }
//! # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
//! # #[event(domain = "flights", key = trip_id)]
//! # pub struct FlightBooked { trip_id: uuid::Uuid }
//! use sagamesh::prelude::*;
//!
//! #[subscriber("book-flight", publishes![FlightBooked])]
//! async fn book_flight(tx: &mut Tx, event: TripRequested) -> Result<Handled, Failure> {
//!     sqlx::query("insert into booking (trip_id) values ($1)").bind(event.trip_id).execute(&mut *tx).await?;
//!     tx.publish(&FlightBooked { trip_id: event.trip_id })?;
//!     Ok(Handled::Effect)
//! }
//! ```
//!
//! # Run the service
//! A [`Service`] lists its handlers. The runtime adds the relay, the consumer, HTTP, configuration, metrics and graceful shutdown.
//!
//! ```no_run
//! # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
//! # #[event(domain = "trips", key = trip_id)]
//! # pub struct TripRequested { trip_id: uuid::Uuid }
//! # mod sqlx {
//! #     macro_rules! migrate { () => { ::sqlx::migrate::Migrator::DEFAULT } }
//! #     pub(crate) use migrate;
//! # }
//! # #[subscriber("book-flight")]
//! # async fn book_flight(_: &mut Tx, _: TripRequested) -> Result<Handled, Failure> { Ok(Handled::Effect) }
//! use sagamesh::prelude::*;
//!
//! fn service() -> Service {
//!     Service::new("flights", env!("CARGO_PKG_VERSION"), sqlx::migrate!()).subscribe(BookFlight)
//! }
//!
//! #[tokio::main]
//! async fn main() -> std::process::ExitCode {
//!     service().main().await
//! }
//! ```
//!
//! # Test it
//! With the feature `testing`, a `TestBed` runs the real delivery path on a throwaway PostgreSQL database, without a broker.
//!
//! ```no_run
//! # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
//! # #[event(domain = "trips", key = trip_id)]
//! # pub struct TripRequested { trip_id: uuid::Uuid }
//! # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
//! # #[event(domain = "flights", key = trip_id)]
//! # pub struct FlightBooked { trip_id: uuid::Uuid }
//! use sagamesh::testing::TestBed;
//!
//! async fn a_trip_gets_one_flight(service: sagamesh::Service, request: TripRequested) -> anyhow::Result<()> {
//!     let (_database, bed) = TestBed::start(service).await?;
//!     bed.deliver(&request).await?;
//!     assert_eq!(bed.published::<FlightBooked>().await?.len(), 1);
//!     Ok(())
//! }
//! ```
//!
//! # Choose a handler
//! | to | write | register with |
//! |---|---|---|
//! | react to an event in the database | a [`#[subscriber]`](macro@subscriber) function | [`Service::subscribe`] |
//! | keep state across events: a join, a deadline, compensation | a [`#[saga]`](macro@saga), often with a [`Join`] | [`Service::saga`] |
//! | handle many events with one statement | a [`BatchSubscriber`] | [`Service::subscribe_batch`] |
//! | call another system, and record its answer | a [`#[call]`](macro@call) function | [`Service::subscribe_call`] |
//! | react without a database | a subscriber that takes [`Kv`] | [`KvService::subscribe`] |
//! | start a flow over HTTP | an [`#[operation]`](macro@operation) function | [`Service::post`] |
//! | publish later, unless it is cancelled | [`Tx::schedule`] in any handler | |
//! | publish at times of the calendar | a closure that makes the event | `Service::cron`, with the feature `cron` |
//! | look for work periodically | a [`Timer`] | [`Service::every`] |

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
mod sidecar;
mod store;
#[cfg(feature = "testing")]
pub mod testing;

#[cfg(feature = "shared-features")]
use shared_features as _;

pub use admin::replay::tables::Table;
pub use base::backoff::Backoff;
pub use base::context::ServiceContext;
pub use base::ops::{Ops, OpsEvent};
pub use base::{clock, config, telemetry};
pub use capture::StoredEvent;
pub use delivery::{DeadReason, ParkReason, Retry, RetryCause, Verdict};
pub use envelope::{ContextError, ContextKey, FlowContext};
pub use handler::call::{Call, CallSubscriber, GaveUp};
pub use handler::failure::{Failure, OrReject};
pub use handler::fairness::Fairness;
pub use handler::kv::Kv;
pub use handler::mesh::Mesh;
pub use handler::rate::Rate;
pub use handler::replayable::{Redo, Replay};
pub use handler::saga::definition::Saga;
pub use handler::saga::effects::{AnyEvent, Effects};
pub use handler::saga::join::{Decision, Join, PARTS_MAX as JOIN_PARTS_MAX};
pub use handler::subscriber::{BatchSubscriber, Handled, Policy, Received, Subscriber};
pub use handler::timer::{Progress, Timer};
pub use handler::tx::deferred::{DeferError, Deferred};
pub use handler::tx::publisher::Publisher;
pub use handler::tx::scheduling::OutboxError;
pub use handler::tx::{Cause, Tx};
pub use nats::STREAM;
pub use nats::bucket::{Bucket, Found, KvError, Lifetime};
pub use outbox::PublishError;
pub use outbox::schedule::Due;
pub use postgres::schema::SchemaError;
pub use runtime::embedded::Embedded;
pub use runtime::kv_service::KvService;
pub use runtime::service::Service;
pub use sagamesh_contracts::{Publishes, publishes};

/// The crates whose types occur in this API and that a new service does not depend on itself.
pub mod dependencies {
    #[doc(no_inline)]
    pub use {clap, envelope, sagamesh_contracts as contracts, time, tokio_util, tracing_subscriber};
}

/// For the time limits of `meshctl`. Not part of the API.
#[doc(hidden)]
pub mod patience {
    pub use crate::base::patience::limit;
}

/// So that `meshctl` logs in to NATS as a service does. Not part of the API.
#[doc(hidden)]
pub mod nats_login {
    pub use crate::nats::credentials::{Credentials, CredentialsError};
}

/// Support for `meshctl sidecar`, which delivers to programs in other languages. Not part of the API.
#[doc(hidden)]
pub mod remote {
    pub use crate::base::connections::PoolUse;
    pub use crate::base::declared::BodySchema;
    pub use crate::handler::act::offer::{RemoteOffer, SchemaCheck};
    #[cfg(feature = "cron")]
    pub use crate::handler::cron::check_schedule;
    pub use crate::handler::failure::Thrown;
    pub use crate::handler::kind::{HandlerKind, Mode};
    pub use crate::handler::options::Options;
    pub use crate::postgres::declaring::DeclaredEvent;
    pub use crate::sidecar::handler::health::{Condition, HealthCheck, ProgramHealth};
    #[cfg(feature = "cron")]
    pub use crate::sidecar::handler::library::RemoteCron;
    pub use crate::sidecar::handler::library::{Answer, Library, Program, RemoteOperation, RouteRequest};
    pub use crate::sidecar::handler::{ClosedConnection, Post, RemoteSubscriber, RepliedEvent, ReplyEvent, Transport};
}

/// Support for the code that the attributes generate. Not part of the API.
#[doc(hidden)]
pub mod derived {
    pub use crate::handler::saga::definition::{
        PureStep, Step, StepVisitor, TxStep, parse_key, step_name, step_name_len,
    };
    pub use crate::handler::subscriber::FromReceived;
    pub use sagamesh_contracts::derived::{Lift, text};
    pub use sqlx::{Error as SqlError, PgPool};
}

/// The envelope of an event, as [`Received`] holds it.
#[doc(inline)]
pub use envelope::Metadata;
/// Turns an `async fn` that calls another system, and one that records its result, into a [`CallSubscriber`].
///
/// The attribute defines a struct as [`#[subscriber]`](macro@subscriber) does, for [`Service::subscribe_call`]. The function takes
/// an optional `&T` for the struct's field, a [`Call`], and `&E` or `&Received<E>`. It returns `Result<Output, Failure>`.
///
/// | argument | sets |
/// |---|---|
/// | `"issue-ticket"`, `publishes![A, B]` | [`CallSubscriber::NAME`] and [`CallSubscriber::PUBLISHES`] |
/// | `record = note_ticket` | [`CallSubscriber::record`], to a function that takes `&mut Tx`, `E` or `Received<E>`, and the output |
/// | `give_up = abandon_ticket` | [`CallSubscriber::give_up`], to a function like `record` that takes a [`GaveUp`] for the output; optional |
/// | `give_up_after = Duration::from_mins(10)` | [`CallSubscriber::give_up_after`]; optional |
/// | `policy`, `rate_limit`, `fairness` | as for a subscriber; optional |
/// | `concurrency = 2` | [`CallSubscriber::concurrency`], to a constant; optional |
///
/// # Examples
/// ```
/// # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
/// # #[event(domain = "trips", key = trip_id)]
/// # pub struct TripRequested { trip_id: uuid::Uuid }
/// # struct Airline;
/// # impl Airline { async fn issue(&self, _: uuid::Uuid, _: uuid::Uuid) -> std::io::Result<String> { Ok(String::new()) } }
/// use sagamesh::prelude::*;
///
/// const PATIENT: Policy = Policy { attempts_max: 70, ..Policy::DEFAULT };
///
/// #[call("issue-ticket", publishes![], record = note_ticket, policy = PATIENT)]
/// async fn issue_ticket(airline: &Airline, call: Call, event: &TripRequested) -> Result<String, Failure> {
///     Ok(airline.issue(event.trip_id, call.key).await?)
/// }
///
/// async fn note_ticket(tx: &mut Tx, event: TripRequested, ticket: String) -> Result<Handled, Failure> {
///     sqlx::query("insert into ticket values ($1, $2)").bind(event.trip_id).bind(ticket).execute(&mut *tx).await?;
///     Ok(Handled::Effect)
/// }
///
/// assert_eq!(IssueTicket(Airline).policy().attempts_max, 70);
/// ```
pub use macros::call;
/// Turns an `async fn` into an HTTP [`Operation`](http::Operation).
///
/// The attribute defines a struct as [`#[subscriber]`](macro@subscriber) does, for [`Service::post`] or [`Service::put`]. The
/// function takes an optional `&T` for the struct's field, `&mut Tx`, a [`Path`](http::Path) if the route has parameters, and the
/// body if there is one.
///
/// | argument | sets, of the [`Operation`](http::Operation) |
/// |---|---|
/// | `"cancel-trip"`, `publishes![A, B]` | `NAME` and `PUBLISHES` |
/// | `only_publishes = true`, `shares_transactions = true`, `recorded = false`, `personal = ["phone"]`, `secret = ["pin"]`, `wait = Duration::from_secs(10)` | that constant; optional |
/// | `context = f`, `user = f`, `outcome = f`, `is_backlogged = f` | that method, to a function with its parameters but `self`; optional |
///
/// # Examples
/// ```
/// # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
/// # #[event(domain = "trips", key = trip_id)]
/// # pub struct TripCancelled { trip_id: uuid::Uuid }
/// use sagamesh::http::Path;
/// use sagamesh::prelude::*;
///
/// /// Served with `service.post("/trips/{trip_id}/cancel", CancelTrip)`.
/// #[operation("cancel-trip", publishes![TripCancelled], only_publishes = true)]
/// async fn cancel_trip(tx: &mut Tx, Path(trip_id): Path<uuid::Uuid>) -> Result<Reply, Problem> {
///     tx.publish(&TripCancelled { trip_id })?;
///     Ok(Reply::no_content())
/// }
///
/// assert_eq!(CancelTrip::NAME, "cancel-trip");
/// ```
pub use macros::operation;
/// Turns a type into the state of a [`Saga`], and its methods that are marked `#[step]` into subscribers.
///
/// There is one state for each key, which begins as `Default::default()`. The runtime locks and loads it, calls the step, and saves
/// it in the commit of the delivery. Services answer independently, and a dead letter holds back only its own step, so any step
/// can be the first. Register the saga with [`Service::saga`]. [`Saga`] explains how a state ends, and how to change its type.
///
/// | `#[saga(...)]` | sets |
/// |---|---|
/// | `"trip"` | [`Saga::NAME`] |
/// | `ends_when = self.done` | [`Saga::has_ended`]. Without it, the saga never counts as ended |
/// | `default = Self { parts: Join::of(["flight", "hotel"]) }` | its `Default`, instead of deriving that |
/// | `key = field` | the `key` of each step that has none |
/// | `personal = ["name"]` | [`Saga::PERSONAL`] |
/// | `version = 2, upcast(from = 1, with = f)` | [`Saga::VERSION`] and [`Saga::UPCASTS`] |
///
/// A step takes [`&mut Effects`](Effects), and `&E` or `&Received<E>`. It returns nothing, or `Result<(), Failure>`. To run SQL
/// too, make it an `async fn` that takes [`&mut Tx`](Tx) and returns `Result<Handled, Failure>`.
/// A method can have several `#[step]` lines.
///
/// | `#[step(...)]` | means |
/// |---|---|
/// | `publishes![A, B]` | the events that it may publish or schedule |
/// | `on = [A, B]` | it consumes each of these, and takes the key, of any type that is `FromStr`, in place of the event |
/// | `A { id, .. } \| B { id, .. } => value` | the same, and it takes `value` after the key. That can use the fields, `self` and `?` |
/// | `key = field` | this field of the event selects the state, instead of the event's key |
/// | `name = "..."` | its [`Subscriber::NAME`], instead of `<saga>-on-<event>` |
///
/// # Examples
/// ```
/// # macro_rules! events { ($($name:ident)*) => { $(
/// #     #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
/// #     #[event(domain = "trips", key = trip_id)]
/// #     pub struct $name { trip_id: uuid::Uuid }
/// # )* } }
/// # events!(FlightBooked HotelBooked FlightRefused TripConfirmed HotelUnneeded);
/// use sagamesh::prelude::*;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Trip { parts: Join }
///
/// #[saga("trip", default = Self { parts: Join::of(["flight", "hotel"]) }, ends_when = self.parts.has_ended())]
/// impl Trip {
///     #[step(FlightBooked => self.parts.done("flight"), publishes![TripConfirmed])]
///     #[step(HotelBooked => self.parts.done("hotel"), publishes![TripConfirmed, HotelUnneeded])]
///     #[step(FlightRefused => self.parts.refused("flight"), publishes![HotelUnneeded])]
///     fn decided(&mut self, effects: &mut Effects, trip_id: uuid::Uuid, decision: Decision) {
///         effects.publish_if(decision.completed, TripConfirmed { trip_id });
///         effects.publish_if(decision.undoes("hotel"), HotelUnneeded { trip_id });
///     }
/// }
/// ```
pub use macros::saga;
/// Turns an `async fn` into a [`Subscriber`].
///
/// The attribute defines a struct with the function's name in camel case, and with its visibility and documentation. Pass that
/// struct to [`Service::subscribe`]. The function takes `&mut Tx`, or `&mut Kv` in a service without a database, and then the event.
/// To get the envelope and the attempt number too, take a [`Received`] instead. It returns `Result<(), Failure>`, or a [`Handled`] in
/// place of `()` if it may have to say why it did nothing.
///
/// A further first parameter `&T`, such as a client or settings, becomes the struct's field: `.subscribe(BookFlight(fares))`.
///
/// | argument | sets |
/// |---|---|
/// | `"book-flight"` | [`Subscriber::NAME`]. It is stored, so it is spelled out and survives a rename of the function |
/// | `publishes![A, B]` | [`Subscriber::PUBLISHES`]; optional |
/// | `policy = PATIENT` | [`Subscriber::policy`], to any expression of type [`Policy`]; optional |
/// | `shares_transactions = false` | [`Subscriber::SHARES_TRANSACTIONS`]; optional |
/// | `rate_limit = Rate::per_second(50)` | [`Subscriber::rate_limit`]; optional |
/// | `fairness = Fairness::among(TENANT)` | [`Subscriber::fairness`]; optional |
/// | `reset = clear` | [`Subscriber::reset`], to the `async fn clear(tx: &mut Tx) -> Result<(), Failure>`; optional |
/// | `read_model = "trip-list"` | [`Subscriber::READ_MODEL`]; optional |
///
/// A subscriber that needs a probe implements the trait.
///
/// # Examples
/// ```
/// # #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
/// # #[event(domain = "trips", key = trip_id)]
/// # pub struct TripRequested { trip_id: uuid::Uuid }
/// use sagamesh::prelude::*;
///
/// #[subscriber("note-trip", publishes![], shares_transactions = false)]
/// async fn note_trip(tx: &mut Tx, received: Received<TripRequested>) -> Result<Handled, Failure> {
///     sqlx::query("insert into note (event_id) values ($1)").bind(received.metadata.id).execute(&mut *tx).await?;
///     Ok(Handled::Effect)
/// }
///
/// assert_eq!((NoteTrip::NAME, NoteTrip::SHARES_TRANSACTIONS), ("note-trip", false));
/// ```
pub use macros::subscriber;

/// Everything that a handler imports: `use sagamesh::prelude::*;`.
pub mod prelude {
    pub use crate::http::{NoBody, Operation, Problem, Reply, RequestHead};
    pub use crate::{
        Backoff, BatchSubscriber, Call, CallSubscriber, ContextKey, Decision, Due, Effects, Failure, Fairness,
        FlowContext, GaveUp, Handled, Join, Kv, KvService, OrReject, Policy, Progress, Publishes, Rate, Received, Saga,
        Service, Subscriber, Timer, Tx, call, operation, publishes, saga, subscriber,
    };
}
