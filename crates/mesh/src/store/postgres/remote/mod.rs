//! Runs a delivery that another program claims in its own transaction, with `mesh.claim`.
//!
//! The inbox decides, not the reply: a delivery is settled if and only if its claim is found committed.

pub(super) mod lookup;

use std::collections::BTreeMap;

use anyhow::anyhow;
use envelope::{Metadata, headers};
use serde::Serialize;
use uuid::Uuid;

use super::dead_letter::Letter;
use super::{SqlInbox, attempts, calls};
use crate::base::telemetry::trace;
use crate::base::{failpoints, metrics};
use crate::delivery::registry::{Prepared, RemoteClaim};
use crate::delivery::remote::ProgramCommits;
use crate::delivery::{Ended, Execution, Outage, Verdict};
use crate::handler::failure::Failure;
use crate::handler::remote::ClosedConnection;
use crate::handler::tx::Worker;
use lookup::{Answer, State};

/// The argument of `mesh.claim`. It also holds what `mesh.publish` needs of the cause, so that SQL need not decode the event.
#[derive(Serialize)]
struct Ticket<'a> {
    service: &'a str,
    subscriber: &'a str,
    emitter: String,
    publishes: Vec<String>,
    timeout_ms: u128,
    server: &'a str,
    attempt: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    letter: Option<Letter>,
    id: Uuid,
    occurrence: Uuid,
    key: &'a str,
    content: i64,
    flow: Uuid,
    hops: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    inherited: BTreeMap<&'a str, &'a str>,
}

pub(super) async fn run(
    inbox: &SqlInbox,
    execution: Execution<Letter>,
    handler: Box<dyn Prepared>,
    remote: &dyn RemoteClaim,
) -> Result<Ended, Outage> {
    let Execution { name, ref incoming, attempt, letter } = execution;
    let before = look_up(inbox, &execution).await?;
    let may_be_held = inbox.context.history.held().keys.contains(incoming.key());
    if before.state != State::Open || letter.is_some() || may_be_held {
        // Claim as for any handler, and roll back. So duplicates, order and held keys have one set of rules.
        let trial = Execution { incoming: incoming.clone(), ..execution };
        match inbox.ask(async { Ok(trial.transaction(inbox, handler).await) }).await? {
            Ended::Failed(failure) if failure.error().is::<ProgramCommits>() => {}
            ended => return Ok(ended),
        }
    }
    let mut posted = post(inbox, &execution, remote, &before.server, false).await;
    failpoints::hit("consume.before_commit");
    let mut after = look_up(inbox, &execution).await?;
    // The lookup comes first: a program that claimed and then crashed would answer the resend with success.
    if ClosedConnection::ended(&posted) && after.state != State::Settled && after.server == before.server {
        posted = post(inbox, &execution, remote, &before.server, true).await;
        after = look_up(inbox, &execution).await?;
    }
    Ok(match (after.state, posted) {
        (State::Settled, posted) => {
            // After an outage the program has not had this request, so the claim is that of another.
            if let Some(failure) = posted.err().filter(|failure| !matches!(failure, Failure::Outage(_))) {
                report_failure_after_claim(inbox, &execution, &failure).await?;
            }
            // An earlier attempt that committed late has left the count of this one.
            if attempt > 1 {
                inbox
                    .ask(async { attempts::forget(&mut *inbox.pool.acquire().await?, incoming.id(), name).await })
                    .await?;
            }
            if !remote.subscriber().publishes.is_empty() {
                inbox.context.wake.events_committed();
            }
            Ended::Settled(Verdict::Handled)
        }
        _ if after.server != before.server => Ended::Outage("the database has restarted".to_owned()),
        (State::Blocked, _) if letter.is_none() => Ended::Elsewhere,
        (_, Err(failure)) => Ended::Failed(failure),
        (_, Ok(())) => Ended::Failed(Failure::Retry(anyhow!(
            "the program reported success without a committed `mesh.claim`: commit before replying, or set `mode = \"reply\"`"
        ))),
    })
}

/// The claim stands, because a retry could repeat an effect. But a program whose driver commits each statement has then lost the
/// rest of its work, and only a person can tell.
async fn report_failure_after_claim(
    inbox: &SqlInbox,
    Execution { name, incoming, .. }: &Execution<Letter>,
    failure: &Failure,
) -> Result<(), Outage> {
    tracing::warn!(
        subscriber = name, event = %incoming.id(), error = %failure,
        "the program failed after its claim was committed, so the delivery is not retried and its work may be incomplete: \
         call `mesh.claim` in the transaction that does the work, not in autocommit"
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
    let found = lookup::find(inbox, execution.incoming.clone(), execution.name).await?;
    // Connecting reveals a rollback of the database, so this check follows the query.
    if inbox.database.worker != Worker::Recovery && !inbox.context.history.is_verified() {
        return Err(inbox.context.history.standing().refusal().into());
    }
    Ok(found)
}

async fn post(
    inbox: &SqlInbox,
    Execution { name, incoming, attempt, letter }: &Execution<Letter>,
    remote: &dyn RemoteClaim,
    server: &str,
    is_resend: bool,
) -> Result<(), Failure> {
    let (subscriber, metadata) = (remote.subscriber(), incoming.metadata().map_err(Clone::clone)?);
    if inbox.is_replaying && !subscriber.is_sandboxed {
        return Err(Failure::Reject(anyhow!("a replay posts only to the program that it starts: make `url` a path")));
    }
    let ticket = Ticket {
        service: inbox.context.name,
        subscriber: name,
        emitter: format!("{name}@{}", inbox.context.build),
        publishes: subscriber.publishes.iter().map(ToString::to_string).collect(),
        timeout_ms: subscriber.policy.timeout.as_millis(),
        server,
        attempt: *attempt,
        letter: *letter,
        id: metadata.id,
        occurrence: incoming.id(),
        key: incoming.key(),
        content: incoming.content().0,
        flow: metadata.correlation_id,
        hops: metadata.hops,
        traceparent: trace::current_context().or_else(|| metadata.trace.clone()).map(|trace| trace.traceparent),
        inherited: inherited(metadata),
    };
    remote.post(calls::key(inbox, incoming.id(), name), &serde_json::to_string(&ticket)?, is_resend).await
}

/// The headers that `mesh.inherited_headers` chooses from.
fn inherited(metadata: &Metadata) -> BTreeMap<&str, &str> {
    let headers = metadata.extensions.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    headers.filter(|(name, _)| name.starts_with("ce-ctx") || *name == headers::CE_DUETIME).collect()
}
