//! Runs one request in one transaction: the idempotency key, the work, the events and the reply.

use std::time::Duration;

use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use futures_util::FutureExt;
use tokio_util::sync::CancellationToken;

use super::call::{Call, undo};
use super::idempotency::{self, Claim, Completed, KeyState};
use super::problem::Race;
use super::reply::Rendered;
use super::{Problem, record};
use crate::base::backoff::Backoff;
use crate::base::queue::Work;
use crate::base::{clock, failpoints, metrics};
use crate::postgres::errors::is_outage;
use crate::{Mesh, Tx};

/// How many times an operation runs before the client gets the error.
const RUNS_MAX: u32 = 3;

/// The same after serialization failures, which are ordinary above `read committed`. One of the rivals wins each round.
const SERIALIZATION_RUNS_MAX: u32 = 12;

/// The pauses before the runs after a lost race, before jitter.
const PAUSES: Backoff = Backoff { first: Duration::from_millis(20), longest: Duration::from_millis(160) };

/// Marks a reply that was stored by an earlier request.
pub(super) const REPLAYED: HeaderName = HeaderName::from_static("idempotency-replayed");

/// Waits in the queue, and then runs the request. `departure` is cancelled when its client has left.
pub(super) async fn submit(mesh: &Mesh, call: &Call, departure: &CancellationToken) -> Result<Response, Problem> {
    let _slot = mesh.queue.admit(Work::Transaction, departure.cancelled()).await?;
    settle(mesh, call).await
}

/// Runs a request that has a slot in the queue.
pub(super) async fn settle(mesh: &Mesh, call: &Call) -> Result<Response, Problem> {
    let settled = mesh.context().links.bound(run(mesh, call).map(Ok)).await;
    settled.unwrap_or_else(|error: sqlx::Error| Err(Problem::from(error).in_doubt()))
}

/// Runs the operation until it settles, or has lost too many races.
async fn run(mesh: &Mesh, call: &Call) -> Result<Response, Problem> {
    let mut run = 1;
    let mut is_in_doubt = false;
    loop {
        let ended = run_once(mesh, call).await;
        match ended.as_ref().err().and_then(Problem::race) {
            Some(Race::UnknownCommit) => is_in_doubt = true,
            Some(Race::LockTimeout) => mesh.context().lock_waits.timed_out(call.name),
            _ => {}
        }
        match ended {
            Err(problem) if problem.race().is_some_and(|race| run < runs_max(race)) => {
                tracing::debug!(operation = call.name, run, race = ?problem.race(), "running again");
                tokio::time::sleep(clock::jittered(PAUSES.delay(run), &*mesh.context().clock)).await;
                run += 1;
            }
            Err(problem) if is_in_doubt => return Err(final_problem(problem).in_doubt()),
            Err(problem) => return Err(final_problem(problem)),
            Ok(response) => return Ok(response),
        }
    }
}

fn runs_max(race: Race) -> u32 {
    match race {
        Race::Serialization => SERIALIZATION_RUNS_MAX,
        Race::Deadlock | Race::UniqueKey | Race::UnknownCommit => RUNS_MAX,
        Race::LockTimeout => 1,
    }
}

async fn run_once(mesh: &Mesh, call: &Call) -> Result<Response, Problem> {
    let mut tx = mesh.begin(call.name, call.root_id).await?;
    match work(&mut tx, call).await {
        Ok(RequestWork::Done(reply)) => {
            failpoints::hit("api.before_commit");
            tx.commit().await.map_err(|error| not_committed(error, call.claim.as_ref()))?;
            failpoints::hit("api.after_commit_before_reply");
            Ok(reply.into_response())
        }
        Ok(RequestWork::DoneBefore(reply)) => {
            undo(tx).await;
            let mut response = reply.into_response();
            response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
            Ok(response)
        }
        Err(problem) => {
            undo(tx).await;
            Err(problem)
        }
    }
}

/// The outcome of the transaction.
enum RequestWork {
    /// The work is done once this commits.
    Done(Rendered),
    /// An earlier request with this key did it.
    DoneBefore(Rendered),
}

async fn work(tx: &mut Tx, call: &Call) -> Result<RequestWork, Problem> {
    let state = idempotency::claim(tx, call.name, call.claim.as_ref().as_slice()).await?.pop();
    if let Some(state) = &state {
        metrics::idempotent_request(call.name, state.outcome());
    }
    let key = match state {
        None => None,
        Some(KeyState::New(key)) => Some(key),
        Some(KeyState::Reply(reply)) => return Ok(RequestWork::DoneBefore(reply)),
        Some(KeyState::Running) => return Err(idempotency::in_progress()),
        Some(KeyState::OtherRequest) => return Err(idempotency::reused()),
        Some(KeyState::Withheld) => return Err(idempotency::withheld()),
    };
    let reply = call.execute(tx, key.as_ref()).await?;
    if let (Some(claim), Some(key)) = (&call.claim, &key) {
        idempotency::store(tx, call.name, &[Completed { claim, key, root_id: call.root_id, reply: &reply }]).await?;
    }
    record::store(tx).await?;
    Ok(RequestWork::Done(reply))
}

/// Handles a failed COMMIT. If its response was lost it may have succeeded: with a key a rerun finds out, without one only the
/// client can.
fn not_committed(error: sqlx::Error, claim: Option<&Claim>) -> Problem {
    match (is_outage(&error), claim) {
        (true, Some(_)) => Problem::from(error).lost(Race::UnknownCommit),
        (true, None) => Problem::from(error).in_doubt(),
        (false, _) => error.into(),
    }
}

/// Maps the error of the last run, when no rerun is left.
fn final_problem(problem: Problem) -> Problem {
    match problem.race() {
        Some(Race::UniqueKey) => Problem::conflict("something with this identity exists already"),
        Some(Race::LockTimeout) => Problem::unavailable("the request waited too long for a lock"),
        Some(Race::Serialization | Race::Deadlock) => {
            Problem::unavailable("too many requests change the same resource at once")
        }
        Some(Race::UnknownCommit) | None => problem,
    }
}
