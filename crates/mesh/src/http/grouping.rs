//! Forms the groups of requests that [share a transaction](super::shared), from those that wait in the queue.

use std::sync::Arc;

use axum::response::Response;
use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;
use tokio_util::sync::CancellationToken;
use tracing::Span;

use super::call::Call;
use super::reply::Rendered;
use super::shared::{self, Member, MemberEnd};
use super::{Problem, transaction};
use crate::Mesh;
use crate::base::gathering::Gathering;
use crate::base::queue::{Overloaded, Work};
use crate::base::sharing::Sample;

/// Waits in the queue, and runs the request with others that wait too. `departure` is cancelled when its client has left.
pub(super) async fn submit(
    gathering: &Gathering<Member>,
    mesh: &Mesh,
    call: Call,
    departure: &CancellationToken,
) -> Result<Response, Problem> {
    let call = Arc::new(call);
    let ticket = Arc::new(mesh.queue.enter());
    let (ended, mut outcome) = oneshot::channel();
    let member = Member { call: Arc::clone(&call), ticket: Arc::clone(&ticket), span: Span::current(), ended };
    let place = gathering.enter(member);
    let group = tokio::select! {
        biased;
        // The newest members may be taken, and even answered, long before their turn to lead.
        ended = &mut outcome => return finish(mesh, &call, ended, departure).await,
        () = departure.cancelled() => None,
        group = place.lead(|| ticket.slot(Work::Transaction), || mesh.queue.is_overloaded()) => group,
        () = ticket.expired() => None,
    };
    if let Some((members, turn, _slot)) = group {
        for member in &members {
            member.ticket.redeem();
        }
        let sample = |settled| Sample {
            handlers: members.iter().map(|member| member.call.handler_time.take()).collect(),
            settled,
        };
        if members.len() == 1 {
            return transaction::settle(mesh, &call).await.inspect(|_| turn.end_with(sample(1)));
        }
        let running = shared::run(call.name, mesh, &members).map(Ok::<_, sqlx::Error>);
        if let Ok(ends) = mesh.context().links.bound(running).await {
            turn.end_with(sample(ends.iter().filter(|ended| matches!(ended, MemberEnd::Done(_))).count()));
            for (member, ended) in members.into_iter().zip(ends) {
                // Members wait in tasks that only the end of the process cancels.
                let _ = member.ended.send(ended);
            }
        }
    } else if place.withdraw() {
        return Err(Overloaded.into());
    }
    finish(mesh, &call, outcome.await, departure).await
}

/// Answers a request whose group has ended.
async fn finish(
    mesh: &Mesh,
    call: &Call,
    ended: Result<MemberEnd, RecvError>,
    departure: &CancellationToken,
) -> Result<Response, Problem> {
    // No outcome arrives if the leader's connection was abandoned.
    match ended.unwrap_or(MemberEnd::InDoubt) {
        MemberEnd::Done(outcome) => outcome.map(Rendered::into_response),
        MemberEnd::RunAlone => transaction::submit(mesh, call, departure).await,
        // The idempotency key tells another run whether the commit has happened.
        MemberEnd::InDoubt if call.claim.is_some() => {
            transaction::submit(mesh, call, departure).await.map_err(Problem::in_doubt)
        }
        MemberEnd::InDoubt => Err(Problem::outcome_unknown()),
    }
}
