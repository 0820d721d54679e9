//! Showing that what the service commits reaches the stream.

use serde::Serialize;
use uuid::Uuid;

use super::request::Refused;
use crate::Mesh;

/// What whoever asked has to look for in the stream.
#[derive(Debug, Serialize)]
pub(super) struct Probed {
    event_id: Uuid,
}

/// Commits a fact that nobody reacts to. That it is committed says nothing yet: it is there when the relay has published it.
pub(super) async fn probe(mesh: &Mesh) -> Result<Probed, Refused> {
    let event_id = mesh.context().clock.draw_id();
    let mut tx = mesh.begin("doctor", event_id).await?;
    tx.probe_route(event_id).map_err(|error| Refused::failed(&error))?;
    tx.commit().await?;
    Ok(Probed { event_id })
}
