//! Concludes a delivery whose program has committed its claim, and has then answered with events.
//!
//! The work stands and its events are missing, so a person has to see that before the key goes on. Unlike any other dead letter,
//! this one keeps its claim. A redrive therefore finds a duplicate, and does not repeat the work.

use crate::delivery::{DeadReason, Execution, ExecutionEnd, Outage, Setback, reporting};
use crate::handler::tx::BEGIN;
use crate::store::postgres::SqlInbox;
use crate::store::postgres::dead_letter::{self, Letter};

/// Adds a dead letter beside the claim.
pub(super) async fn keep(inbox: &SqlInbox, execution: &Execution<Letter>, why: &str) -> Result<ExecutionEnd, Outage> {
    let Execution { name, ref incoming, attempt, letter: redriven } = *execution;
    let detail = format!(
        "{why}; its work is committed and is never repeated, so publish these events yourself, and then redrive"
    );
    let outcome = Setback::Dead(DeadReason::EventsInReply, detail);
    let event_type = incoming.event_type_text();
    let letter = outcome.letter(name, incoming, &event_type, attempt, inbox.context.build);
    let unclaim = sqlx::query!("delete from mesh.inbox where event_id = $1 and subscriber = $2", incoming.id(), name);
    let reclaim = sqlx::query!(
        "update mesh.inbox set no_effect = null, content = $3 where event_id = $1 and subscriber = $2",
        incoming.id(),
        name,
        incoming.content().0,
    );
    let kept = async {
        let mut tx = inbox.pool.begin_with(BEGIN).await?;
        // A dead letter is stored only for a delivery without a claim.
        unclaim.execute(&mut *tx).await?;
        dead_letter::insert(&mut *tx, &letter).await?;
        reclaim.execute(&mut *tx).await?;
        if let Some(redriven) = redriven {
            redriven.revoke(&mut tx, letter.detail).await?;
        }
        tx.commit().await
    };
    // The log comes first: after an outage here, the delivery is a duplicate and nothing else would tell.
    reporting::kept(&inbox.context, &letter, incoming);
    inbox.ask(kept).await.map(|()| ExecutionEnd::Settled(outcome.verdict()))
}
