//! The endpoints that only a service with an outbox has.

use protocol::operation::{Action, Progress, StartRequest, TOKEN_SECONDS};
use protocol::outbox::{Explanation, Probed, ReconcileRequest, Reconciliation, RetryFilter, RetryPreview, WhyRequest};
use sqlx::PgPool;

use super::request::Refused;
use crate::base::metrics;
use crate::handler::mesh::Mesh;
use crate::outbox::reconcile::state;
use crate::outbox::{retry, why};
use crate::store::postgres::dead_letter::{insert_preview, submit};

pub(super) async fn why(pool: &PgPool, request: WhyRequest) -> Result<Explanation, Refused> {
    if request.event_id.is_none() && request.key.is_none() {
        return Err(Refused::Bad("`event_id` or `key` is required".to_owned()));
    }
    Ok(why::explain(pool, &request).await?)
}

/// Finds the rows that a retry would put back, and remembers the set under a token.
pub(super) async fn preview(pool: &PgPool, filter: RetryFilter) -> Result<RetryPreview, Refused> {
    let dead = retry::find(pool, &filter).await?;
    let token = match dead.members.as_slice() {
        [] => None,
        members => Some(insert_preview(pool, Action::Retry, members, &dead.digest).await?),
    };
    Ok(RetryPreview {
        action: Action::Retry,
        token,
        valid_seconds: TOKEN_SECONDS,
        eligible: dead.members.len(),
        included: dead.included,
        more: dead.more,
    })
}

/// Replies once the rows are back in the outbox.
pub(super) async fn retry(mesh: &Mesh, request: StartRequest) -> Result<Progress, Refused> {
    let (progress, is_new) = submit(mesh.pool(), &request, Action::Retry).await?;
    if is_new {
        metrics::outbox_retried(progress.total.unsigned_abs());
    }
    mesh.context().wake.events_committed();
    Ok(progress)
}

/// Only records the request. The replica that holds the lease sees it within seconds.
pub(super) async fn reconcile(pool: &PgPool, request: ReconcileRequest) -> sqlx::Result<Reconciliation> {
    if request.run {
        state::request(pool).await?;
    }
    state::load(pool).await
}

/// Commits a probe event that has no subscribers. The caller looks for it in the stream.
pub(super) async fn probe(mesh: &Mesh) -> Result<Probed, Refused> {
    let event_id = mesh.context().clock.draw_id();
    let mut tx = mesh.begin_upkeep("doctor", event_id).await?;
    tx.probe_route(event_id).map_err(|error| Refused::failed(&error))?;
    tx.commit().await?;
    Ok(Probed { event_id })
}
