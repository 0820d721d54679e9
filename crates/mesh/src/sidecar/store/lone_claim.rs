//! Concludes a delivery whose program has committed the claim without any work, as a driver in autocommit does.
//!
//! Whatever the program does after that is not tied to the claim, so only its answer can settle the delivery. Without one, a retry
//! could repeat a part of the work and an acknowledgement could lose the rest, and a person has to decide.

use crate::delivery::{DeadReason, Execution, ExecutionEnd, Outage, Setback, Verdict, reporting};
use crate::handler::tx::BEGIN;
use crate::store::postgres::dead_letter::{self, Letter};
use crate::store::postgres::{SqlInbox, attempts};

/// Records that the program has answered with success.
pub(super) async fn confirm(inbox: &SqlInbox, execution: &Execution<Letter>) -> Result<ExecutionEnd, Outage> {
    let Execution { name, ref incoming, .. } = *execution;
    let update = sqlx::query!(
        "update mesh.inbox set is_claimed_alone = false where event_id = $1 and subscriber = $2",
        incoming.id(),
        name,
    );
    let confirmed = async {
        let mut connection = inbox.pool.acquire().await?;
        update.execute(&mut *connection).await?;
        if execution.attempt > 1 {
            attempts::forget(&mut connection, incoming.id(), name).await?;
        }
        Ok(())
    };
    inbox.ask(confirmed).await.map(|()| ExecutionEnd::Settled(Verdict::Handled))
}

/// Replaces the claim with a dead letter, in one commit.
pub(super) async fn keep(inbox: &SqlInbox, execution: &Execution<Letter>, why: &str) -> Result<ExecutionEnd, Outage> {
    let Execution { name, ref incoming, attempt, letter: redriven } = *execution;
    let detail = format!(
        "the program committed its claim without its work, and did not succeed ({why}); check what it has written, then redrive \
         or discard; call `mesh.claim` in the transaction that does the work, not in autocommit"
    );
    let outcome = Setback::Dead(DeadReason::ClaimedAlone, detail);
    let event_type = incoming.event_type_text();
    let letter = outcome.letter(name, incoming, &event_type, attempt, inbox.context.build);
    let unclaim = sqlx::query!(
        "delete from mesh.inbox where event_id = $1 and subscriber = $2 and is_claimed_alone",
        incoming.id(),
        name,
    );
    let replaced = async {
        let mut tx = inbox.pool.begin_with(BEGIN).await?;
        unclaim.execute(&mut *tx).await?;
        let is_kept = dead_letter::insert(&mut *tx, &letter).await?;
        if let Some(redriven) = redriven.filter(|_| is_kept) {
            redriven.revoke(&mut tx, letter.detail).await?;
        }
        tx.commit().await.map(|()| is_kept)
    };
    if !inbox.ask(replaced).await? {
        return Ok(ExecutionEnd::Settled(Verdict::Duplicate));
    }
    reporting::kept(&inbox.context, &letter, incoming);
    Ok(ExecutionEnd::Settled(outcome.verdict()))
}
