//! Has a library redo a request that the database has lost. The outbox decides whether it did, not the program's answer.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use capture::StoredEvent;
use serde_json::value::RawValue;

use super::ticket;
use crate::handler::failure::Failure;
use crate::handler::replayable::Redo;
use crate::sidecar::delivery::cloud_event;
use crate::sidecar::handler::library::{EVENT, Endpoint, Program};
use crate::store::postgres::SqlInbox;

/// The status with which a library says that it has no redo for a request.
const NOT_FOUND: u16 = 404;

impl SqlInbox {
    /// Posts `root`, the request's first event. After [`Redo::Done`], the database has `events`.
    pub(crate) async fn redo_request(
        &self,
        program: &Arc<dyn Program>,
        root: &StoredEvent,
        events: &[StoredEvent],
        timeout: Duration,
    ) -> Result<Redo, Failure> {
        // SQL may publish under any name, and only a library's names are safe in a path.
        if !envelope::is_token(&root.emitter().replace('-', "_")) {
            return Ok(Redo::Unknown);
        }
        let server = ticket::started(self).await?;
        let ticket = ticket::encode_request(self, root, events, &server)?;
        let data: Box<RawValue> = serde_json::from_slice(&root.raw().data())?;
        let event = cloud_event::encode(root.metadata(), &data, None, 1, Some(&ticket))?;
        let endpoint = Endpoint::new(program, "redos", root.emitter(), timeout);
        let posted = endpoint.post(EVENT, root.occurrence(), event, None).await;
        let is_done = sqlx::query_scalar!(
            r#"
            select exists (select from mesh.outbox where event_id = $1
                           union all select from mesh.outbox_sent where event_id = $1) as "is_done!"
            "#,
            root.id()
        );
        if is_done.fetch_one(&self.pool).await? {
            return Ok(Redo::Done);
        }
        let answer = posted?;
        if answer.status == NOT_FOUND {
            return Ok(Redo::Unknown);
        }
        answer.of_redo()?;
        Err(if ticket::started(self).await? == server {
            Failure::Reject(anyhow!("the program reported success without committing what it had claimed"))
        } else {
            Failure::Outage(anyhow!("the database has restarted"))
        })
    }
}
