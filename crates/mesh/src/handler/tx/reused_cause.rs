//! Stops a timer's tick that has named the same cause as an earlier one. Its events would get the earlier ids, and be dropped as
//! duplicates.

use anyhow::anyhow;
use uuid::Uuid;

use super::{Origin, Tx};
use crate::handler::failure::Failure;

impl Tx {
    pub(crate) async fn refuse_reused_cause(&mut self) -> Result<(), Failure> {
        let Origin::Reaction { cause, .. } = &self.origin else { return Ok(()) };
        let cause = cause.event_id;
        let (scheduled, mut keys): (Vec<Uuid>, Vec<String>) = self.scheduled.iter().cloned().unzip();
        let mut ids = scheduled.clone();
        for event in &self.staged {
            ids.push(event.event_id);
            keys.push(event.key.clone());
        }
        if ids.is_empty() {
            return Ok(());
        }
        // The tick's own scheduled events are stored already.
        let is_reused = sqlx::query_scalar!(
            r#"
            select exists (select from mesh.outbox_sent where event_id = any ($1))
                or exists (select from mesh.outbox where event_id = any ($1))
                or (select count(*) from mesh.scheduled where partition_key = any ($2) and event_ids && $1)
                   > cardinality($3::uuid[]) as "is_reused!"
            "#,
            &ids,
            &keys,
            &scheduled,
        );
        if is_reused.fetch_one(&mut *self.inner).await? {
            let remedy = "give `continue_flow` the event that the timer has published last";
            return Err(Failure::Retry(anyhow!("an earlier tick has published with the cause {cause}: {remedy}")));
        }
        Ok(())
    }
}
