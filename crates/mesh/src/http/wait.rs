//! `Prefer: wait=N` (RFC 7240): holds a committed request's response until [`Operation::outcome`](super::Operation::outcome) has a better one.

mod prefer;
mod waiters;

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use envelope::FlowContext;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument;

use super::Problem;
use super::call::undo;
use super::erased::ErasedOperation;
use super::reply::{AWAITED_KEY, Rendered, Reply};
use super::transaction::REPLAYED;
use crate::Mesh;
use crate::base::errors::describe;
use crate::base::redaction::for_log;

pub(super) use waiters::Waiters;

const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");

/// How long a request waits.
#[derive(Debug)]
pub(super) struct Wait {
    /// The seconds, if it was the client that asked for them.
    preferred: Option<u64>,
    until: Instant,
    context: FlowContext,
}

impl Wait {
    pub(super) fn of(headers: &axum::http::HeaderMap, default: Duration, context: &FlowContext) -> Option<Self> {
        let preferred = prefer::wait_seconds(headers);
        let wait = preferred.map(Duration::from_secs).unwrap_or(default).min(Duration::from_secs(prefer::SECONDS_MAX));
        (!wait.is_zero()).then(|| Self { preferred, until: Instant::now() + wait, context: context.clone() })
    }

    /// Asks for the outcome whenever it may have changed. `None` when waiting is of no use.
    async fn outcome(
        &self,
        operation: &Arc<dyn ErasedOperation>,
        waiters: &Arc<Waiters>,
        mesh: &Mesh,
        key: &str,
    ) -> Option<Response> {
        let waiter = waiters.join(mesh, key)?;
        loop {
            let permit = waiters.until_woken(&waiter).await?;
            let read = read(Arc::clone(operation), mesh.clone(), key.to_owned(), self.context.clone());
            let read = mesh.context().links.bound(read).in_current_span();
            // The wait may end at any time, and a transaction must not be dropped half-way.
            let task = mesh.tasks().spawn(async move {
                let _permit = permit;
                read.await
            });
            match task.await.unwrap_or_else(|panicked| Err(Problem::internal(panicked))) {
                Ok(Some(outcome)) => return Some(outcome.into_response()),
                Ok(None) => {}
                Err(problem) if problem.status().is_client_error() => return Some(problem.into_response()),
                Err(problem) if problem.status() == StatusCode::SERVICE_UNAVAILABLE => {}
                Err(problem) => {
                    let error = for_log(&describe(&problem), &[], "");
                    tracing::warn!(operation = operation.declaration().name, %error, "the outcome cannot be read; the request gets its usual reply");
                    return None;
                }
            }
        }
    }
}

/// The outcome if the request waits and it comes in time, else `usual`. Never a server error, because the request is committed.
pub(super) async fn respond(
    operation: &Arc<dyn ErasedOperation>,
    waiters: &Arc<Waiters>,
    mesh: &Mesh,
    wait: Option<Wait>,
    mut usual: Response,
) -> Response {
    let key = usual.headers_mut().remove(AWAITED_KEY);
    let Some((wait, key)) = wait.zip(key.as_ref().and_then(|key| key.to_str().ok())) else { return usual };
    let in_time = timeout_at(wait.until, wait.outcome(operation, waiters, mesh, key));
    let Some(Ok(Some(mut response))) = mesh.lifecycle().soft().run_until_cancelled(in_time).await else { return usual };
    let headers = response.headers_mut();
    headers.remove(AWAITED_KEY);
    headers.extend(usual.headers_mut().remove(REPLAYED).map(|value| (REPLAYED, value)));
    let applied = wait.preferred.and_then(|seconds| HeaderValue::try_from(format!("wait={seconds}")).ok());
    headers.extend(applied.map(|value| (PREFERENCE_APPLIED, value)));
    response
}

async fn read(
    operation: Arc<dyn ErasedOperation>,
    mesh: Mesh,
    key: String,
    context: FlowContext,
) -> Result<Option<Rendered>, Problem> {
    let mut tx = mesh.begin(operation.declaration().name, mesh.context().clock.draw_id()).await?;
    tx.replace_context(context);
    let outcome = operation.outcome(&mut tx, &key).await;
    undo(tx).await;
    outcome?.map(Reply::render).transpose()
}
