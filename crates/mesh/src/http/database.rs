//! Stops a service's routes from serving data from a rolled-back database, and from hanging on an unresponsive one.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures_util::FutureExt;

use super::Problem;
use crate::base::context::ServiceContext;
use crate::handler::tx::admit_request;

/// Adds the guard to `routes`.
pub(crate) fn guard(routes: Router, context: &Arc<ServiceContext>) -> Router {
    routes.layer(from_fn_with_state(Arc::clone(context), guarded))
}

/// Guards safe methods only. Operations are guarded by their transactions, which know whether a commit may have happened.
async fn guarded(
    State(context): State<Arc<ServiceContext>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if !request.method().is_safe() {
        return Ok(next.run(request).await);
    }
    admit_request(&context).await?;
    let response = context.links.bound(next.run(request).map(Ok::<_, sqlx::Error>)).await?;
    // Check again: this request's connection may have been the first to reach a new server.
    admit_request(&context).await?;
    Ok(response)
}
