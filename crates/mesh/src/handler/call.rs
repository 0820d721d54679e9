//! Subscribers that call another system.

use std::future::Future;
use std::num::NonZeroUsize;
use std::time::Duration;

use envelope::Event;
use sagamesh_contracts::Publishes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::PgPool;
use uuid::Uuid;

use super::failure::Failure;
use super::fairness::Fairness;
use super::rate::Rate;
use super::subscriber::{Handled, Policy, Received};
use super::tx::Tx;

/// A named handler that calls another system, such as a payment gateway, and then records the result.
/// [`#[call]`](macro@crate::call) implements it for two functions.
///
/// [`call`](Self::call) runs outside any transaction, and again after a failure, a time-out or a crash. The other system must
/// therefore deduplicate by [`Call::key`]. Once a result is stored there is no further call. [`record`](Self::record) then runs
/// like a [`Subscriber`](crate::Subscriber): its writes, its events and the inbox claim are one commit.
///
/// A replay passes the captured result to `record`, and never calls.
///
/// # Examples
/// ```
/// use sagamesh::{Call, CallSubscriber, Failure, Handled, Received, Tx};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct TripRequested { trip: String }
/// # impl envelope::Event for TripRequested {
/// #     const DOMAIN: &'static str = "trips"; const NAME: &'static str = "trip_requested";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
/// # async fn ask_airline(_trip: &str, _idempotency_key: uuid::Uuid) -> std::io::Result<String> { Ok(String::new()) }
///
/// struct IssueTicket;
///
/// impl CallSubscriber for IssueTicket {
///     type Event = TripRequested;
///     type Output = String;
///     const NAME: &'static str = "issue-ticket";
///
///     async fn call(&self, call: Call, received: &Received<TripRequested>) -> Result<String, Failure> {
///         Ok(ask_airline(&received.event.trip, call.key).await?)
///     }
///
///     async fn record(&self, tx: &mut Tx, received: Received<TripRequested>, ticket: String) -> Result<Handled, Failure> {
///         let insert = sqlx::query("insert into ticket (trip, number) values ($1, $2)");
///         insert.bind(&received.event.trip).bind(ticket).execute(&mut *tx).await?;
///         Ok(Handled::Effect)
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a call subscriber",
    note = "pass the struct that `#[call]` defines, or implement `sagamesh::CallSubscriber`: an `Event`, an `Output`, a `NAME`, `async fn call` and `async fn record`"
)]
pub trait CallSubscriber: Send + Sync + 'static {
    /// The event type that this subscriber consumes.
    type Event: Event;

    /// The result of a call. A definite refusal, such as a declined card, is a result too. It is stored as JSON in the
    /// database and in captures, so later builds must be able to read it.
    type Output: Serialize + DeserializeOwned + Send;

    /// The subscriber's persistent name; see [`Subscriber::NAME`](crate::Subscriber::NAME). [`Call::key`] derives from it.
    const NAME: &'static str;

    /// The events that [`record`](Self::record) and [`give_up`](Self::give_up) may publish.
    const PUBLISHES: Publishes = Publishes::UNSTATED;

    /// Whether a call that fails for good ends in [`give_up`](Self::give_up). Otherwise it becomes a dead letter, which holds back
    /// the later events of its key.
    const GIVES_UP: bool = false;

    /// The retry policy. Its `timeout` applies to one call, which is dropped then, and may be longer than a transaction's.
    fn policy(&self) -> Policy {
        Policy::default()
    }

    /// The maximum number of concurrent calls per process; 8 by default. Neither the calls nor the events queued for them count
    /// towards `MESH_CONCURRENCY`, so a slow system takes no worker from the other subscribers. Queued events do hold back their
    /// keys, and count towards the consumer's `max_ack_pending`.
    fn concurrency(&self) -> NonZeroUsize {
        NonZeroUsize::MIN.saturating_add(7)
    }

    /// The limit on calls across replicas; see [`Subscriber::rate_limit`](crate::Subscriber::rate_limit).
    fn rate_limit(&self) -> Option<Rate> {
        None
    }

    /// See [`Subscriber::fairness`](crate::Subscriber::fairness).
    fn fairness(&self) -> Option<Fairness> {
        None
    }

    /// Makes the call. Return an error whenever its outcome is unknown, so that it is made again under the same key.
    fn call(
        &self,
        call: Call,
        received: &Received<Self::Event>,
    ) -> impl Future<Output = Result<Self::Output, Failure>> + Send;

    /// Records the result. When this fails, it is retried with the same result.
    fn record(
        &self,
        tx: &mut Tx,
        received: Received<Self::Event>,
        output: Self::Output,
    ) -> impl Future<Output = Result<Handled, Failure>> + Send;

    /// The time from the first attempt after which the call gives up, even if attempts are left; none by default. It needs
    /// [`GIVES_UP`](Self::GIVES_UP).
    ///
    /// The limit survives restarts, and cuts short a back-off or a [`Failure::retry_after`]. An attempt that is running may finish.
    /// Nothing gives up while deliveries are paused, whether by an operator or by a [`Failure::Outage`].
    fn give_up_after(&self) -> Option<Duration> {
        None
    }

    /// Runs in place of [`record`](Self::record) after the last attempt, a [`Failure::Reject`] or the
    /// [time limit](Self::give_up_after). It needs [`GIVES_UP`](Self::GIVES_UP).
    ///
    /// The call is never made again. If this function fails, it gets at least ten more attempts. Publish an event here: it gets
    /// [`GaveUp::error`] as its header `ce-gaveup`, which is all that tells of the decision if the database loses it in a failover.
    fn give_up(
        &self,
        _tx: &mut Tx,
        _received: Received<Self::Event>,
        _gave_up: GaveUp,
    ) -> impl Future<Output = Result<Handled, Failure>> + Send {
        let error = anyhow::anyhow!("the call gave up, and this build has no `give_up` for it");
        std::future::ready(Err(Failure::Reject(error)))
    }

    /// See [`Subscriber::probe`](crate::Subscriber::probe).
    ///
    /// # Errors
    /// The reason why the other system is unavailable.
    fn probe(&self) -> impl Future<Output = anyhow::Result<()>> + Send {
        std::future::ready(Ok(()))
    }
}

/// One attempt at a call.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Call {
    /// The idempotency key. It is the same at every attempt for this event and subscriber: on any replica, in any build and
    /// after a redrive.
    pub key: Uuid,
    /// The number of this call, from 1, committed before it is made. At 1 no call has been made before, and the result is
    /// only used if no other call has begun since. So a first attempt may safely decide not to call at all.
    pub attempt: u32,
    /// The service's database, for reads. Writes through this pool are not part of the subscriber's commit.
    pub pool: PgPool,
}

/// A call that gave up. Any of its attempts may have taken effect in the other system.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GaveUp {
    /// The [idempotency key](Call::key) that every attempt has sent. Use it to void or look up the call.
    pub key: Uuid,
    /// Why it gave up, as one line of at most 200 bytes that is fit for an event. It has the message that the call has given to
    /// [`Failure::Reject`], and never the text of another error.
    pub error: String,
}
