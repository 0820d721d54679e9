//! State-changing endpoints.

use std::future::Future;

use serde::de::DeserializeOwned;

use super::{Problem, Reply};
use crate::{Publishes, Tx};

/// One state-changing endpoint.
///
/// Its body is validated first. Then the claim of the `Idempotency-Key`, [`execute`](Operation::execute), the facts that
/// it publishes and the stored reply are one transaction. A [`Problem`] undoes all of it and stores nothing, so the
/// client may try again with the same key. A lost race runs `execute` again from the start, so it must not keep anything
/// outside the transaction.
///
/// The transaction runs to its end even when the client goes away: what the client asked for is done or undone, never
/// left half-way.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an HTTP operation",
    note = "implement `mesh::http::Operation`: a `NAME`, a `Path`, a `Body`, and `async fn execute`"
)]
pub trait Operation: Send + Sync + 'static {
    /// Durable data, not code: stored replies are found by it and the ids of published facts are derived from it.
    const NAME: &'static str;

    /// As [`Subscriber::PUBLISHES`](crate::Subscriber::PUBLISHES). The service learns of it through
    /// [`Service::post`](crate::Service::post) or [`Service::operation`](crate::Service::operation).
    const PUBLISHES: Publishes = Publishes::UNSTATED;

    /// The parameters of the route: `()` for none, a type for one, a tuple or a struct for several.
    type Path: DeserializeOwned + Clone + Send + Sync + 'static;

    /// The request body, usually with `#[serde(deny_unknown_fields)]`; [`NoBody`](super::NoBody) for none.
    type Body: DeserializeOwned + Clone + Send + Sync + 'static;

    /// Does the work in `tx` and says what to answer.
    fn execute(
        &self,
        tx: &mut Tx,
        path: Self::Path,
        body: Self::Body,
    ) -> impl Future<Output = Result<Reply, Problem>> + Send;
}
