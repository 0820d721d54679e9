//! Runs a delivery that another program claims in its own transaction, with `mesh.claim`.
//!
//! The inbox decides, not the reply: a delivery is settled if and only if its claim is found committed. The exception is
//! a claim that was [committed alone](lone_claim).

mod events_in_reply;
pub(crate) mod list;
mod lone_claim;
pub(crate) mod lookup;
pub(crate) mod rebuild;
mod request;
pub(crate) mod shortcut;
pub(crate) mod ticket;

use std::time::Duration;

use anyhow::anyhow;
use capture::StoredEvent;

use crate::base::{failpoints, metrics};
use crate::delivery::registry::{RemoteClaim, Sending};
use crate::delivery::{Execution, ExecutionEnd, Inbox, Outage, Verdict};
use crate::handler::failure::{Failure, Postponed};
use crate::sidecar::delivery::EventsInReply;
use crate::sidecar::handler::ClosedConnection;
use crate::store::postgres::dead_letter::Letter;
use crate::store::postgres::{SqlInbox, attempts, calls};
use lookup::{Answer, State};
use ticket::Purpose;

impl SqlInbox {
    /// Posts a lost delivery to a library, whose transaction commits only if it publishes `events`, or nothing if there are none.
    /// They are then in the outbox.
    pub(crate) async fn redo_in_library(
        &self,
        execution: Execution<Letter>,
        remote: &dyn RemoteClaim,
        events: &[StoredEvent],
    ) -> ExecutionEnd {
        let ended = run(self, execution, remote, Some(&Purpose::redo(events))).await;
        ended.unwrap_or_else(|Outage(why)| ExecutionEnd::Outage(why))
    }
}

pub(crate) async fn run(
    inbox: &SqlInbox,
    execution: Execution<Letter>,
    remote: &dyn RemoteClaim,
    redo: Option<&Purpose>,
) -> Result<ExecutionEnd, Outage> {
    let Execution { name, ref incoming, attempt, letter } = execution;
    let may_be_held = || inbox.context.history.held().keys.contains(incoming.key());
    let is_from_broker = letter.is_none() && redo.is_none();
    let is_ordinary = is_from_broker && attempt == 1 && !may_be_held();
    if let Some((server, unchecked)) = shortcut::find(inbox, name).filter(|_| is_ordinary) {
        let posted = post(inbox, &execution, remote, &server, Some(&unchecked), Sending::Usual).await;
        let after = look_up(inbox, &execution).await?;
        let is_handled = has_run(&posted) && after.state == State::Settled;
        let has_failed = posted.is_err() && after.state == State::Open;
        if is_handled || has_failed {
            return conclude(inbox, &execution, remote, &server, posted, after).await;
        }
        // The claim may have been refused, and the usual way finds out why.
    }
    // While the shortcut was open, the caller has left the pause to the claim.
    if is_from_broker
        && shortcut::has_been_open(inbox, name)
        && let Some(pause) = inbox.pause(name).await?
    {
        return Ok(ExecutionEnd::Failed(Postponed { delay: Duration::ZERO, why: pause.to_string() }.into()));
    }
    let before = look_up(inbox, &execution).await?;
    if before.state == State::ClaimedAlone {
        return lone_claim::keep(inbox, &execution, "no answer to an earlier request is on record").await;
    }
    if (before.state != State::Open || letter.is_some() || may_be_held())
        && let Some(ended) = inbox.ask(async { Ok(execution.try_claim(inbox).await) }).await?
    {
        return Ok(ended);
    }
    let post = |sending| post(inbox, &execution, remote, &before.server, redo, sending);
    let mut posted = post(if redo.is_some() { Sending::Redo } else { Sending::Usual }).await;
    let mut after = look_up(inbox, &execution).await?;
    // The lookup comes first: a program that claimed and then crashed would answer the resend with success.
    let is_claimed = matches!(after.state, State::Settled | State::ClaimedAlone);
    if ClosedConnection::ended(&posted) && !is_claimed && after.server == before.server {
        posted = post(Sending::Resend).await;
        after = look_up(inbox, &execution).await?;
    }
    conclude(inbox, &execution, remote, &before.server, posted, after).await
}

/// The time of the handler, which is zero if the program has not run it or does not report that.
type Posted = Result<Duration, Failure>;

fn has_run(posted: &Posted) -> bool {
    posted.as_ref().is_ok_and(|took| !took.is_zero())
}

/// Judges a request, whose ticket has named `server`, by the lookup after it.
async fn conclude(
    inbox: &SqlInbox,
    execution: &Execution<Letter>,
    remote: &dyn RemoteClaim,
    server: &str,
    posted: Posted,
    after: Answer,
) -> Result<ExecutionEnd, Outage> {
    let Execution { name, ref incoming, attempt, letter } = *execution;
    Ok(match (after.state, posted) {
        (State::Conflicting, _) => ExecutionEnd::Settled(Verdict::Duplicate),
        (State::Settled | State::ClaimedAlone, Err(failure)) if failure.error().is::<EventsInReply>() => {
            events_in_reply::keep(inbox, execution, &failure.to_string()).await?
        }
        (State::ClaimedAlone, Err(failure)) => lone_claim::keep(inbox, execution, &failure.to_string()).await?,
        (State::ClaimedAlone, Ok(_)) => lone_claim::confirm(inbox, execution).await?,
        (State::Settled, posted) => {
            // After an outage the program has not had this request, so the claim is that of another.
            let may_be_partial =
                |failure: &Failure| !remote.subscriber().kind.is_of_library() && !matches!(failure, Failure::Outage(_));
            if let Some(failure) = posted.err().filter(may_be_partial) {
                report_failure_after_claim(inbox, execution, &failure).await?;
            }
            // An earlier attempt that committed late has left the count of this one.
            if attempt > 1 {
                inbox
                    .ask(async { attempts::forget(&mut *inbox.pool.acquire().await?, incoming.id(), name).await })
                    .await?;
            }
            ExecutionEnd::Settled(Verdict::Handled)
        }
        _ if after.server != server => ExecutionEnd::Outage("the database has restarted".to_owned()),
        (State::Rebuilding, _) => ExecutionEnd::Elsewhere,
        (State::Blocked, _) if letter.is_none() => ExecutionEnd::Elsewhere,
        (_, Err(failure)) => ExecutionEnd::Failed(failure),
        (_, Ok(_)) => ExecutionEnd::Failed(Failure::Retry(anyhow!(
            "the program reported success without a committed `mesh.claim`: commit before replying, or set `mode = \"reply\"`"
        ))),
    })
}

/// The claim was committed with work, so it stands: a retry would repeat that. The program may have had more to do after its commit,
/// which only a person can tell.
async fn report_failure_after_claim(
    inbox: &SqlInbox,
    Execution { name, incoming, .. }: &Execution<Letter>,
    failure: &Failure,
) -> Result<(), Outage> {
    tracing::warn!(
        subscriber = name, event = %incoming.id(), error = %failure,
        "the program failed after it had committed its claim and its work, so the delivery is not retried: \
         do all of the work in the transaction that calls `mesh.claim`"
    );
    metrics::failed_after_claim(name, 1);
    let mark = sqlx::query!(
        "update mesh.inbox set failed_after_claim = true where event_id = $1 and subscriber = $2",
        incoming.id(),
        name,
    );
    inbox.ask(mark.execute(&inbox.pool)).await.map(drop)
}

async fn look_up(inbox: &SqlInbox, execution: &Execution<Letter>) -> Result<Answer, Outage> {
    lookup::find(inbox, execution.incoming.clone(), execution.name).await
}

fn wake_relay(inbox: &SqlInbox, remote: &dyn RemoteClaim) {
    if !remote.subscriber().publishes.is_empty() {
        inbox.context.wake.events_committed();
    }
}

async fn post(
    inbox: &SqlInbox,
    execution: &Execution<Letter>,
    remote: &dyn RemoteClaim,
    server: &str,
    purpose: Option<&Purpose>,
    sending: Sending,
) -> Posted {
    if inbox.is_replaying && !remote.subscriber().is_sandboxed {
        return Err(Failure::Reject(anyhow!("a replay posts only to the program that it starts: make `url` a path")));
    }
    if !remote.subscriber().is_sandboxed {
        calls::check_allowed(inbox, execution.name)?;
    }
    let ticket = ticket::encode(inbox, execution, remote, server, purpose)?;
    let posted = remote.post(calls::key(inbox, execution.incoming.id(), execution.name), &ticket, sending).await;
    // A request that has failed may have committed too.
    wake_relay(inbox, remote);
    if has_run(&posted) {
        shortcut::open(inbox, remote.subscriber(), server);
    } else {
        shortcut::close(inbox, execution.name);
    }
    failpoints::hit("consume.before_commit");
    posted.inspect(|took| execution.incoming.handler_time.add(*took))
}
