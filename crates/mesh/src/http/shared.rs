//! Runs several requests in one transaction, for operations that allow it.
//!
//! A request that fails before it has sent any SQL leaves the transaction with its problem. A request whose key is already used or
//! locked, and every request of a failed transaction, is rerun alone and gets its response from that run.

use std::collections::HashSet;
use std::sync::Arc;

use tokio::sync::oneshot;
use tracing::{Instrument, Span};

use super::call::{Call, undo};
use super::idempotency::{self, Completed, KeyState, NewKey};
use super::reply::Rendered;
use super::{Problem, record};
use crate::base::queue::Ticket;
use crate::base::{failpoints, metrics};
use crate::handler::tx::Origin;
use crate::postgres::errors::is_outage;
use crate::postgres::watchdog::Watchdog;
use crate::{Mesh, Tx};

/// The maximum number of requests in one transaction.
pub(super) const GROUP_MAX: usize = 128;

/// A request in a group.
pub(super) struct Member {
    pub(super) call: Arc<Call>,
    pub(super) ticket: Arc<Ticket>,
    pub(super) span: Span,
    pub(super) ended: oneshot::Sender<MemberEnd>,
}

/// What a request's operation has returned.
type Outcome = Result<Rendered, Problem>;

/// How a shared transaction ended for one request.
pub(super) enum MemberEnd {
    Done(Outcome),
    /// The request must be rerun alone.
    RunAlone,
    /// The commit's outcome is unknown.
    InDoubt,
}

/// Runs the group, and returns the end of each member.
pub(super) async fn run(operation: &'static str, mesh: &Mesh, members: &[Member]) -> Vec<MemberEnd> {
    let all_alone = || members.iter().map(|_| MemberEnd::RunAlone).collect();
    let Ok(mut tx) = mesh.begin_shared().await else { return all_alone() };
    let replies = match work(operation, &mut tx, members).await {
        Ok(replies) => replies,
        Err(problem) => {
            tracing::debug!(
                operation,
                status = problem.status().as_u16(),
                "a shared transaction is rolled back; its requests run alone"
            );
            undo(tx).await;
            return all_alone();
        }
    };
    failpoints::hit("api.before_commit");
    let committed = tx.commit().await;
    if committed.is_ok() {
        failpoints::hit("api.after_commit_before_reply");
    }
    let end = |(member, reply): (&Member, Option<Outcome>)| match (&committed, reply, &member.call.claim) {
        (Ok(()), Some(reply), claim) => {
            claim.iter().for_each(|_| metrics::idempotent_request(operation, KeyState::FRESH));
            MemberEnd::Done(reply)
        }
        (Err(error), Some(Ok(_)), _) if is_outage(error) => MemberEnd::InDoubt,
        _ => MemberEnd::RunAlone,
    };
    members.iter().zip(replies).map(end).collect()
}

/// The reply to each request, or none where it has to run alone.
async fn work(operation: &'static str, tx: &mut Tx, members: &[Member]) -> Result<Vec<Option<Outcome>>, Problem> {
    let keys = claim_keys(operation, tx, members).await?;
    let watchdog = tx.watch_handlers().await?;
    let replies = execute_all(tx, members, &keys, &watchdog).await;
    watchdog.stop().await;
    let replies = replies?;
    let completed: Vec<_> = members
        .iter()
        .zip(keys.iter().zip(&replies))
        .filter_map(|(Member { call, .. }, (key, reply))| {
            let (claim, key, reply) = (call.claim.as_ref()?, key.as_ref()?, reply.as_ref()?.as_ref().ok()?);
            Some(Completed { claim, key, root_id: call.root_id, reply })
        })
        .collect();
    idempotency::store(tx, operation, &completed).await?;
    record::store(tx).await?;
    Ok(replies)
}

/// The idempotency key of each request, if it is new. A second request with the same key counts as a repeat.
async fn claim_keys(operation: &'static str, tx: &mut Tx, members: &[Member]) -> Result<Vec<Option<NewKey>>, Problem> {
    let mut seen = HashSet::new();
    let (indexes, claims): (Vec<_>, Vec<_>) = members
        .iter()
        .enumerate()
        .filter_map(|(index, member)| Some((index, member.call.claim.as_ref()?)))
        .filter(|(_, claim)| seen.insert(&claim.key))
        .unzip();
    let mut keys = vec![None; members.len()];
    for (index, state) in indexes.into_iter().zip(idempotency::claim(tx, operation, &claims).await?) {
        if let KeyState::New(key) = state {
            keys[index] = Some(key);
        }
    }
    Ok(keys)
}

/// Runs the requests that have no key or a new one, for as long as the transaction has room.
async fn execute_all(
    tx: &mut Tx,
    members: &[Member],
    keys: &[Option<NewKey>],
    watchdog: &Watchdog,
) -> Result<Vec<Option<Outcome>>, Problem> {
    let too_slow = || Problem::unavailable("a request took too long to share its transaction");
    let mut replies = Vec::with_capacity(members.len());
    for (Member { call, span, .. }, key) in members.iter().zip(keys) {
        if call.claim.is_some() && key.is_none() {
            replies.push(None);
            continue;
        }
        if !tx.has_room() {
            break;
        }
        let execution = async {
            let interrupt = tx.begin_handler(call.name, Origin::root(call.root_id));
            interrupt.guard(call.execute(tx, key.as_ref())).await.map_err(Problem::internal)
        };
        let outcome = watchdog.wait_for(execution.instrument(span.clone())).await.ok_or_else(too_slow)??;
        tx.end_handler();
        replies.push(match outcome {
            Err(problem) if !tx.discard_handler() => return Err(problem),
            // It has lost a race in another transaction, and gets its further runs alone.
            Err(problem) if problem.race().is_some() => None,
            outcome => Some(outcome),
        });
    }
    watchdog.wait_for(tx.send_deferred()).await.ok_or_else(too_slow)??;
    replies.resize_with(members.len(), || None);
    Ok(replies)
}
