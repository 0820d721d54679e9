//! Lets a service go on after events that it may have missed.

use protocol::gap::Acceptance;

use super::request::Refused;
use crate::base::lifecycle::Readiness;
use crate::delivery::ReadPosition;
use crate::store::Records;
use crate::store::operation::{require_record, sanitize_reason};

/// Every replica goes on at its next look at the stream.
pub(super) async fn accept(
    store: &impl Records,
    readiness: &Readiness,
    request: Acceptance,
) -> Result<Acceptance, Refused> {
    require_record(&request.who, &request.reason)?;
    if readiness.gap().is_none() {
        return Err(Refused::Conflict("this replica knows of no gap".to_owned()));
    }
    let acceptance =
        Acceptance { who: sanitize_reason(&request.who), reason: sanitize_reason(&request.reason), ..request };
    // The record comes first, so that no service goes on without one.
    store.record_gap(&acceptance).await?;
    store.store_read_position(ReadPosition::after(&acceptance.gap)).await.map_err(|error| Refused::failed(&error))?;
    tracing::warn!(who = acceptance.who, reason = acceptance.reason, gap = %acceptance.gap, "a gap was accepted");
    Ok(acceptance)
}
