//! State-changing endpoints.

use std::future::Future;
use std::time::Duration;

use envelope::FlowContext;
use serde::de::DeserializeOwned;
use sqlx::PgPool;

use super::{Problem, Reply, RequestHead};
use crate::{Publishes, Tx};

/// One state-changing endpoint. [`#[operation]`](macro@crate::operation) implements it for a function.
///
/// The body is validated first. Then one transaction claims the `Idempotency-Key`, runs [`execute`](Operation::execute), and
/// stores the published events and the reply. A [`Problem`] rolls all of it back and stores nothing, so the client may retry
/// with the same key. A conflict with another transaction runs `execute` again from the start, so it must keep no state
/// outside the transaction.
///
/// A transaction that has begun runs to completion even if the client disconnects: the request is either committed or rolled back. A request
/// that is repeated with its key gets the stored reply, with the header `Idempotency-Replayed: true`, if the key is a random UUID
/// or the operation [names its caller](Operation::user).
///
/// A request waits up to two seconds for a connection, and as long for each lock, and then gets 503 with `Retry-After`. Both
/// limits shrink once a request has waited in vain. A request whose client has left does not begin.
///
/// # Examples
/// ```
/// use sagamesh::Tx;
/// use sagamesh::http::{NoBody, Operation, Problem, Reply};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct TripCancelled { trip: String }
/// # impl envelope::Event for TripCancelled {
/// #     const DOMAIN: &'static str = "trips"; const NAME: &'static str = "trip_cancelled";
/// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
/// #     fn key(&self) -> String { self.trip.clone() }
/// # }
///
/// /// Served with `service.post("/trips/{trip}/cancel", CancelTrip)`.
/// struct CancelTrip;
///
/// impl Operation for CancelTrip {
///     const NAME: &'static str = "cancel-trip";
///     type Path = String;
///     type Body = NoBody;
///
///     async fn execute(&self, tx: &mut Tx, trip: String, _body: NoBody) -> Result<Reply, Problem> {
///         let deleted = sqlx::query("delete from trip where id = $1").bind(&trip).execute(&mut *tx).await?;
///         if deleted.rows_affected() == 0 {
///             return Err(Problem::not_found("no such trip"));
///         }
///         tx.publish(&TripCancelled { trip })?;
///         Ok(Reply::no_content())
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an HTTP operation",
    note = "pass the struct that `#[operation]` defines, or implement `sagamesh::http::Operation`: a `NAME`, a `Path`, a `Body`, and `async fn execute`"
)]
pub trait Operation: Send + Sync + 'static {
    /// The operation's name, which is persistent: stored replies are looked up by it, and the ids of published events derive
    /// from it.
    const NAME: &'static str;

    /// The events that the operation may publish; see [`Subscriber::PUBLISHES`](crate::Subscriber::PUBLISHES). They are
    /// declared to the service by [`Service::post`](crate::Service::post) or
    /// [`Service::operation`](crate::Service::operation).
    const PUBLISHES: Publishes = Publishes::UNSTATED;

    /// Whether requests that arrive at the same time may share a transaction and its commit, as deliveries do. They run one after
    /// the other. When one of them fails after it has sent a statement, all are rolled back and run again alone.
    ///
    /// Turn it on for a busy operation that is quick and rarely refuses. Leave it off when `execute` does anything outside the
    /// database, which a rerun repeats. An operation that is not [plain](crate::Subscriber::SHARES_TRANSACTIONS) runs alone anyway.
    const SHARES_TRANSACTIONS: bool = false;

    /// Whether the operation does nothing but publish, as one that starts a [saga](macro@crate::saga) often does: it writes no
    /// row, and schedules and cancels nothing. If the database loses such a request in a failover, the stream has all of it, so
    /// recovery needs no [`Replay::redo`](crate::Replay::redo).
    const ONLY_PUBLISHES: bool = false;

    /// Whether the path and the body of a request that publishes an event or continues a flow are stored, for as long as events,
    /// so that a replay can run it again. Their [secrets](Operation::SECRET) are left out.
    const RECORDED: bool = true;

    /// The body's fields and the path's parameters that are never stored.
    ///
    /// You need not list a field that is named like a password, a secret, a token or an API key. Nor need you list a field of the
    /// request whose type is one of the crate `secrecy`, unless it is inside a newtype, a flattened struct, or an enum that is
    /// untagged or has `#[serde(tag)]`. To keep a field that is only named like a secret, list it as [personal](Operation::PERSONAL).
    const SECRET: &'static [&'static str] = &[];

    /// The body's fields and the path's parameters that get pseudonyms in a capture, besides the personal fields of events.
    ///
    /// Run `meshctl sync` after you change this list. If you serve the operation through [`Service::routes`](crate::Service::routes),
    /// also declare it with [`Service::operation`](crate::Service::operation). Routes that are not operations are never recorded.
    const PERSONAL: &'static [&'static str] = &[];

    /// How long a request without `Prefer: wait=N` waits for its [outcome](Operation::outcome), up to a minute. Set it for an API
    /// whose clients expect the result in the response.
    const WAIT: Duration = Duration::ZERO;

    /// The parameters of the route: `()` for none, a type for one, a tuple or a struct for several.
    type Path: DeserializeOwned + Clone + Send + Sync + 'static;

    /// The request body, usually with `#[serde(deny_unknown_fields)]`; [`NoBody`](super::NoBody) for none.
    type Body: DeserializeOwned + Clone + Send + Sync + 'static;

    /// Does the work in `tx` and returns the reply.
    fn execute(
        &self,
        tx: &mut Tx,
        path: Self::Path,
        body: Self::Body,
    ) -> impl Future<Output = Result<Reply, Problem>> + Send;

    /// The request's context, such as its tenant. Its events inherit it, as do all that they cause; [`Tx::context`] reads it.
    ///
    /// A context that is over its [limits](FlowContext::check) gets 400.
    ///
    /// # Errors
    /// The response to a request that lacks a value, or may not use it.
    fn context(&self, _request: &RequestHead) -> Result<FlowContext, Problem> {
        Ok(FlowContext::new())
    }

    /// Names the request's caller, such as its tenant and user together, from what your middleware has left in the
    /// [extensions](RequestHead::parts). It is asked only for a request with an `Idempotency-Key`.
    ///
    /// Callers with different names never share a key. A caller without a name gets the reply to a repeated request only if its key
    /// is a random UUID.
    ///
    /// # Errors
    /// The response to a request whose user cannot be told.
    fn user(&self, _request: &RequestHead) -> Result<Option<String>, Problem> {
        Ok(None)
    }

    /// The reply to a request that waits, with `Prefer: wait=N` or by [`WAIT`](Operation::WAIT), or `None` while the outcome is
    /// open. `key` is the one that `execute` gave to [`Reply::awaiting`].
    ///
    /// It is called when any replica has published an event about the key, and in rotation in between. `tx` has the request's
    /// context, and is rolled back. A [`Problem`] with a status below 500 is the outcome of a flow that has failed. After
    /// any other error the client gets the reply of `execute`, since its request was done.
    ///
    /// | case | response |
    /// |---|---|
    /// | this returns a reply within N seconds, or within 60 if N is larger | that reply, with `Preference-Applied: wait=N` |
    /// | the time runs out, or the replica shuts down | the reply of `execute`; the flow goes on |
    /// | `wait` is missing or malformed, or 4,096 requests already wait on this route and replica | the reply of `execute`, at once |
    ///
    /// A waiting request holds no database connection. Events are noticed within 20 ms, and
    /// two outcomes are read at a time. An outcome that comes without an event is found within 20 ms for each waiting request,
    /// and in about 5 s at most unless the reads are saturated.
    ///
    /// The wait is part of the request's duration in metrics and traces. Give proxies and clients a timeout above N.
    fn outcome(&self, _tx: &mut Tx, _key: &str) -> impl Future<Output = Result<Option<Reply>, Problem>> + Send {
        async { Ok(None) }
    }

    /// Whether the flows that this operation has started are piling up. While they are, its requests get 503 with
    /// `Retry-After`. Starting a flow is cheaper than finishing it, so without this an overloaded mesh only grows its backlog.
    ///
    /// It is asked in the background, at most ten times a second while requests arrive. An error counts as no.
    fn is_backlogged(&self, _pool: &PgPool) -> impl Future<Output = sqlx::Result<bool>> + Send {
        async { Ok(false) }
    }
}
