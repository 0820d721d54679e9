//! The subscriber traits, with their input, result and retry policy.

use std::future::Future;
use std::time::Duration;

use envelope::{Event, Metadata};
use sagamesh_contracts::Publishes;

use super::failure::Failure;
use super::fairness::Fairness;
use super::rate::Rate;
use super::tx::Tx;
use crate::base::backoff::Backoff;

/// A named handler for one event type.
///
/// With a [`Tx`], the handler runs in a transaction that has already claimed the delivery in the inbox. Its writes, the
/// events it publishes and the claim commit together, and only then is the event acknowledged. The handler may run again for
/// the same event after a failure or a crash, but never after it has committed.
///
/// # Examples
/// ```
/// use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct TripRequested { trip: String }
/// # impl envelope::Event for TripRequested {
/// #     const DOMAIN: &'static str = "trips"; const NAME: &'static str = "trip_requested";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
///
/// struct BookFlight;
///
/// impl Subscriber for BookFlight {
///     type Event = TripRequested;
///     const NAME: &'static str = "book-flight";
///
///     async fn handle(&self, tx: &mut Tx, received: Received<TripRequested>) -> Result<Handled, Failure> {
///         let insert = sqlx::query("insert into booking (trip) values ($1) on conflict do nothing");
///         let inserted = insert.bind(&received.event.trip).execute(&mut *tx).await?.rows_affected();
///         Ok(if inserted == 0 { Handled::NoEffect("already_booked") } else { Handled::Effect })
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a subscriber",
    note = "implement `sagamesh::Subscriber`: an `Event`, a `NAME`, and `async fn handle`",
    note = "register a `#[call]` with `subscribe_call`, and a batch subscriber with `subscribe_batch`"
)]
pub trait Subscriber<Context: Send = Tx>: Send + Sync + 'static {
    /// The event type that this subscriber consumes.
    type Event: Event;

    /// The subscriber's name, which is persistent: the inbox records settled events under it, and the ids of published events
    /// derive from it. After a rename, every retained event is new to the subscriber, so treat a rename as a migration.
    const NAME: &'static str;

    /// The events that the handler may publish, as [`publishes!`](crate::publishes) lists them. `meshctl sync` derives the
    /// catalogue and the service's permissions from it, and [`Tx::publish`] refuses any other event. Without a list, the handler
    /// may publish the events that the service declares elsewhere.
    const PUBLISHES: Publishes = Publishes::UNSTATED;

    /// Whether deliveries of different keys may share a transaction and its commit, which is faster under load.
    ///
    /// Handlers then run one after the other, and share only while they are *plain*: nothing in their statements or in the schema
    /// can change the session, read the transaction's identity, catch an error or wait for the commit. A handler that turns out not
    /// to be plain is stopped before that statement, and runs alone from then on. So does one that takes the bare connection, and
    /// one with statements in a database whose isolation level is above `read committed`. The log and `meshctl subscribers list`
    /// give the reason.
    ///
    /// A handler that fails before its first statement leaves the transaction, and the others commit. One that fails later, waits
    /// 100 ms for a lock, needs a constraint to be deferred, or is still running after a second, is rolled back with those before it.
    /// They run again, which uses no attempt.
    ///
    /// Turn it off when the handler needs its own `now()`, where `clock_timestamp()` or the event's time will not do.
    const SHARES_TRANSACTIONS: bool = true;

    /// Whether `meshctl subscribers rebuild` may call [`reset`](Self::reset) and deliver the whole stream again. Set it only
    /// for a handler that does nothing but write to its own tables. When such a subscriber is new, it first gets the events that
    /// the stream still holds.
    const REBUILDS: bool = false;

    /// The name of the read model that it fills together with other subscribers. They are rebuilt as one: every reset hook among
    /// them runs, and then they get their events in stream order. One hook is enough.
    const READ_MODEL: Option<&'static str> = None;

    /// The retry and timeout policy.
    fn policy(&self) -> Policy {
        Policy::default()
    }

    /// The limit on how often the handler starts, across replicas; none by default. Deliveries over it are parked and use no
    /// attempt, so the service's other subscribers continue.
    fn rate_limit(&self) -> Option<Rate> {
        None
    }

    /// The context value, such as a tenant, whose backlog must not delay the events of other values; none by default.
    fn fairness(&self) -> Option<Fairness> {
        None
    }

    /// Removes everything that the handler has written, before a rebuild. It needs [`REBUILDS`](Self::REBUILDS).
    fn reset(&self, _context: &mut Context) -> impl Future<Output = Result<(), Failure>> + Send {
        std::future::ready(Err(no_reset_hook()))
    }

    /// Handles one event.
    fn handle(
        &self,
        context: &mut Context,
        received: Received<Self::Event>,
    ) -> impl Future<Output = Result<Handled, Failure>> + Send;

    /// Checks that the handler's dependencies, other than its context, are available. After [`Failure::Outage`] this is
    /// called about once a second, and nothing is delivered to the service until it succeeds.
    ///
    /// # Errors
    /// The reason why a dependency is unavailable.
    fn probe(&self) -> impl Future<Output = anyhow::Result<()>> + Send {
        std::future::ready(Ok(()))
    }
}

/// A named handler for a batch of events, for use with set-based SQL. It pays off in a few cases, such as a projection, a
/// counter or a bulk insert.
///
/// A batch has one or more events, each with a different key, in no particular order. Every guarantee of a [`Subscriber`]
/// holds for each event in it. When the call fails, its events are retried one by one. A handler that is not
/// [plain](Subscriber::SHARES_TRANSACTIONS) always gets one event at a time.
///
/// # Examples
/// ```
/// use sagamesh::{BatchSubscriber, Failure, Handled, Received, Tx};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct TripRequested { trip: String }
/// # impl envelope::Event for TripRequested {
/// #     const DOMAIN: &'static str = "trips"; const NAME: &'static str = "trip_requested";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
///
/// struct ListTrips;
///
/// impl BatchSubscriber for ListTrips {
///     type Event = TripRequested;
///     const NAME: &'static str = "list-trips";
///
///     async fn handle(&self, tx: &mut Tx, batch: &[Received<TripRequested>]) -> Result<Vec<Handled>, Failure> {
///         let trips: Vec<String> = batch.iter().map(|received| received.event.trip.clone()).collect();
///         sqlx::query("insert into trip (id) select unnest($1::text[])").bind(trips).execute(&mut *tx).await?;
///         Ok(vec![Handled::Effect; batch.len()])
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a batch subscriber",
    note = "implement `sagamesh::BatchSubscriber`: an `Event`, a `NAME`, and `async fn handle`"
)]
pub trait BatchSubscriber: Send + Sync + 'static {
    /// The event type that this subscriber consumes.
    type Event: Event;

    /// The subscriber's persistent name; see [`Subscriber::NAME`].
    const NAME: &'static str;

    /// The events that the handler may publish; see [`Subscriber::PUBLISHES`].
    const PUBLISHES: Publishes = Publishes::UNSTATED;

    /// See [`Subscriber::REBUILDS`].
    const REBUILDS: bool = false;

    /// See [`Subscriber::READ_MODEL`].
    const READ_MODEL: Option<&'static str> = None;

    /// The retry and timeout policy.
    fn policy(&self) -> Policy {
        Policy::default()
    }

    /// See [`Subscriber::reset`].
    fn reset(&self, _tx: &mut Tx) -> impl Future<Output = Result<(), Failure>> + Send {
        std::future::ready(Err(no_reset_hook()))
    }

    /// Handles every event of `batch` and returns one result for each, in the same order. Publish with [`Tx::publish_for`],
    /// so that each new event records its cause.
    fn handle(
        &self,
        tx: &mut Tx,
        batch: &[Received<Self::Event>],
    ) -> impl Future<Output = Result<Vec<Handled>, Failure>> + Send;
}

pub(crate) fn no_reset_hook() -> Failure {
    Failure::Reject(anyhow::anyhow!("the subscriber does not implement `reset`"))
}

/// An event as a handler receives it.
#[derive(Debug, Clone)]
pub struct Received<E> {
    /// The event, decoded and upcast to the newest version that this build knows.
    pub event: E,
    /// The event's envelope: ids, cause, sequence and emitter.
    pub metadata: Metadata,
    /// The number of this attempt to handle the event, starting at 1.
    pub attempt: u32,
}

/// The parameter of a function that takes either the event or all of [`Received`].
#[diagnostic::on_unimplemented(message = "this function has to take `{E}` or `Received<{E}>`, not `{Self}`")]
pub trait FromReceived<E> {
    /// Converts the delivery.
    fn from_received(received: Received<E>) -> Self;
}

impl<E> FromReceived<E> for E {
    fn from_received(received: Received<E>) -> Self {
        received.event
    }
}

impl<E> FromReceived<E> for Received<E> {
    fn from_received(received: Self) -> Self {
        received
    }
}

/// The result of a handler that succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handled {
    /// The handler changed state or published an event.
    Effect,
    /// The handler compensated a business effect. The compensation's name (`refund`, `release`, `cancel`) is counted in metrics.
    Compensated(&'static str),
    /// The handler decided to change nothing. The reason (snake_case) is recorded in the inbox and counted in metrics.
    NoEffect(&'static str),
}

/// A subscriber's retry and timeout policy.
///
/// # Examples
/// A policy for a handler that calls an unreliable provider, for `policy = ...` in its attribute or for
/// [`Subscriber::policy`]:
///
/// ```
/// use std::time::Duration;
///
/// use sagamesh::{Backoff, Policy};
///
/// let backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(600) };
/// let policy = Policy { attempts_max: 20, backoff, ..Policy::default() };
/// assert_eq!(policy.backoff.delay(3), Duration::from_secs(4));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// The number of attempts before the event is dead-lettered. A database outage does not count as an attempt.
    pub attempts_max: u32,
    /// The delays between attempts. For a handler that calls other systems, this and `attempts_max` set how long those may
    /// fail temporarily. A delivery whose next attempt is more than five minutes away is parked until then, and later events
    /// of its key wait behind it. It blocks nothing else, and a restart costs it no attempt.
    pub backoff: Backoff,
    /// How long one attempt may take before its slot is given to other events. The handler is not cancelled: if it still
    /// commits, the redelivery is a duplicate. PostgreSQL cancels any of its statements after a minute, or after the role's
    /// `statement_timeout`.
    pub timeout: Duration,
}

impl Policy {
    /// Ten attempts over one to two minutes, 30 s each. A constant can take the fields that it leaves alone from here.
    pub const DEFAULT: Self = Self {
        attempts_max: 10,
        backoff: Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(60) },
        timeout: Duration::from_secs(30),
    };
}

impl Default for Policy {
    fn default() -> Self {
        Self::DEFAULT
    }
}
