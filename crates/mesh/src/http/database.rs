//! Stops a service's routes from serving data from a rolled-back database, from hanging on an unresponsive one, and from
//! exhausting the pool.

use std::future::pending;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures_util::FutureExt;

use super::Problem;
use crate::Mesh;
use crate::base::queue::Work;
use crate::handler::tx::admit_request;

/// Adds the guard to `routes`.
pub(crate) fn guard(routes: Router, mesh: &Mesh) -> Router {
    routes.layer(from_fn_with_state(mesh.clone(), guarded))
}

/// Guards safe methods only. Operations are guarded by their transactions, which know whether a commit may have happened.
async fn guarded(State(mesh): State<Mesh>, request: Request, next: Next) -> Result<Response, Problem> {
    if !request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    let context = mesh.context();
    admit_request(context).await?;
    // The server drops this future when its client leaves.
    let _slot = mesh.queue.admit(Work::Read, pending()).await?;
    let response = context.links.bound(next.run(request).map(Ok::<_, sqlx::Error>)).await?;
    // Check again: this request's connection may have been the first to reach a new server.
    admit_request(context).await?;
    Ok(response)
}
