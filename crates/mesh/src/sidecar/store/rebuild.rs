//! A rebuild whose hooks and handlers are in a program on a library. Its transactions claim with `mesh.claim_all`, and the database
//! decides what was committed, not the program's answer.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

use crate::delivery::{ErasedSubscriber, Execution, Incoming, Runs};
use crate::handler::failure::{Failure, OrReject};
use crate::sidecar::handler::library::{EVENT, EVENTS, Endpoint, JSON};
use crate::sidecar::store::ticket::{self, Purpose};
use crate::store::postgres::rebuild::run::Run;
use crate::store::postgres::{SqlInbox, calls};

const NOT_COMMITTED: &str = "the program reported success without committing what it had claimed";

/// Runs the hooks behind `endpoint`, whose commit records which `sequences` are to be applied.
pub(crate) async fn reset(
    inbox: &SqlInbox,
    (model, run): (&crate::store::postgres::rebuild::model::ReadModel, &Run),
    endpoint: &Endpoint,
    stream_created: OffsetDateTime,
    sequences: RangeInclusive<u64>,
) -> Result<(), Failure> {
    let id = inbox.context.clock.draw_id();
    let ticket = json!({
        "service": inbox.context.name, "subscriber": model.leader(), "emitter": model.leader(), "publishes": [],
        "timeout_ms": endpoint.timeout.as_millis(), "server": ticket::server(inbox).await?, "occurrence": id,
        "reset": {
            "subscribers": model.names, "run": run.number, "stream_created": stream_created.format(&Rfc3339)?,
            "first": sequences.start(), "last": sequences.end(),
        },
    });
    let answer = endpoint.post(JSON, id, json!({ "delivery": ticket.to_string() }).to_string(), None).await?;
    let is_open = Run::due(&inbox.pool, model).await?.is_some_and(|now| now.number == run.number && !now.is_reset);
    match answer.body {
        _ if !is_open => Ok(()),
        // Any other failure of a hook ends the rebuild.
        Err(failure) if failure.postponed().is_some() => Err(Failure::Outage(anyhow!("{failure}"))),
        Err(failure) => Err(failure),
        Ok(_) => Err(Failure::Retry(anyhow!(NOT_COMMITTED))),
    }
}

/// Posts consecutive events of one subscriber in their order, in lists if it takes those.
pub(crate) async fn apply(
    inbox: &SqlInbox,
    run: &Run,
    subscriber: &Arc<dyn ErasedSubscriber>,
    mut events: &[&Arc<Incoming>],
) -> Result<(), Failure> {
    let endpoint = subscriber.library_claims().context("the subscriber has no library")?;
    let batch = subscriber.options().batch.get();
    let name = subscriber.name();
    let server = ticket::server(inbox).await?;
    let purpose = Purpose::Rebuild(run.number);
    let cloud_event = |incoming: &&Arc<Incoming>| -> Result<String, Failure> {
        let mut prepared = Arc::clone(subscriber).prepare(incoming, 1).or_reject()?;
        let Runs::InProgram(remote) = prepared.runs() else {
            return Err(anyhow::anyhow!("the subscriber has no library").into());
        };
        let execution = Execution { name, incoming: Arc::clone(incoming), attempt: 1, letter: None };
        Ok(remote.cloud_event(&ticket::encode(inbox, &execution, &*remote, &server, Some(&purpose))?)?)
    };
    while let Some(first) = events.first() {
        let mut keys = HashSet::new();
        let (list, rest) = events.split_at(events.iter().take(batch).take_while(|it| keys.insert(it.key())).count());
        let mut encoded = list.iter().map(cloud_event).collect::<Result<Vec<_>, _>>()?;
        let key = calls::key(inbox, first.id(), name);
        match list {
            [_] => endpoint.post(EVENT, key, encoded.remove(0), None).await?.body.map(drop)?,
            _ => endpoint.post_list(EVENTS, &[key], &encoded).await?.body.map(drop)?,
        }
        if has_unapplied(inbox, run, name, &Vec::from_iter(list.iter().map(|it| it.id()))).await? {
            let has_restarted = ticket::server(inbox).await? != server;
            return Err(if has_restarted { Failure::Outage } else { Failure::Retry }(anyhow!(NOT_COMMITTED)));
        }
        events = rest;
    }
    Ok(())
}

async fn has_unapplied(inbox: &SqlInbox, run: &Run, subscriber: &str, events: &[Uuid]) -> sqlx::Result<bool> {
    let select = sqlx::query_scalar!(
        r#"
        select exists (select from unnest($2::uuid[]) as id
                       where not exists (select from mesh.inbox where event_id = id and subscriber = $1
                                           and (coalesce(rebuild, 0) >= $3 or no_effect = 'dead_letter') offset 0)) as "has_unapplied!"
        "#,
        subscriber,
        events,
        run.number,
    );
    select.fetch_one(&inbox.pool).await
}
