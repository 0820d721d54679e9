//! Runs a read model's reset hooks and its handlers for a rebuild.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use sqlx::PgExecutor;
use time::OffsetDateTime;
use tracing::Span;
use uuid::Uuid;

use super::model::ReadModel;
use super::run::Run;
use crate::delivery::execution::isolated;
use crate::delivery::{
    DeadReason, ErasedSubscriber, ExecutionEnd, Incoming, Outage, ParkReason, Setback, Unit, Verdict,
};
use crate::handler::failure::{Failure, OrReject};
use crate::handler::kind::HandlerKind;
use crate::handler::tx::{Tx, Writes};
use crate::sidecar::handler::library::Endpoint;
use crate::sidecar::store::rebuild as sidecar;
use crate::store::postgres::batch::parts::parts;
use crate::store::postgres::batch::{self, Broken};
use crate::store::postgres::inbox::from_failure;
use crate::store::postgres::{SqlInbox, dead_letter};

/// The time for one transaction. The hook may delete millions of rows; handlers also have their own timeouts.
const TIMEOUT: Duration = Duration::from_secs(600);

/// An event, with the subscriber that it is applied to.
pub(crate) type Feed = (Arc<dyn ErasedSubscriber>, Arc<Incoming>);

/// One run of one read model's rebuild.
#[derive(Clone)]
pub(crate) struct Applier {
    pub(crate) inbox: SqlInbox,
    pub(crate) model: ReadModel,
    pub(crate) run: Run,
}

/// The content of one transaction.
enum Work {
    Reset(OffsetDateTime, RangeInclusive<u64>),
    Apply(Vec<Feed>),
    SetAside(Vec<(Feed, Setback)>),
}

impl Applier {
    /// Runs the hooks, and records with the same commit which `sequences` are to be applied. The inner error is a hook's.
    pub(crate) async fn reset(
        &self,
        stream_created: OffsetDateTime,
        sequences: RangeInclusive<u64>,
    ) -> Result<Result<(), Failure>, Outage> {
        self.commit(Work::Reset(stream_created, sequences)).await
    }

    /// Applies events with one commit, in their order within each key. Returns false if that failed and they ran one by one. An
    /// event that fails alone becomes a dead letter, and gets its retries after the rebuild.
    pub(crate) async fn apply(&self, events: &[Feed]) -> Result<bool, Outage> {
        let runs_alone = &self.inbox.context.runs_alone;
        let is_shared = events
            .iter()
            .all(|(subscriber, _)| subscriber.options().shares_transactions && !runs_alone.contains(subscriber.name()));
        if is_shared && self.commit(Work::Apply(events.to_vec())).await?.is_ok() {
            return Ok(true);
        }
        for event in events {
            let outcome = match self.commit(Work::Apply(vec![event.clone()])).await? {
                Ok(()) => continue,
                Err(failure @ Failure::Reject(_)) => Setback::Dead(DeadReason::Rejected, failure.to_string()),
                Err(failure) => Setback::Postponed(failure.requested_delay().unwrap_or_default(), failure.to_string()),
            };
            let set_aside = self.commit(Work::SetAside(vec![(event.clone(), outcome)])).await?;
            set_aside.map_err(|failure| Outage(failure.to_string()))?;
        }
        Ok(!is_shared)
    }

    async fn commit(&self, work: Work) -> Result<Result<(), Failure>, Outage> {
        let applier = self.clone();
        let task = async move {
            let committed = applier.inbox.context.links.bound(applier.run_work(work)).await;
            committed.map_or_else(from_failure, |()| ExecutionEnd::Settled(Verdict::Handled))
        };
        match isolated("a transaction of the rebuild", TIMEOUT, Box::pin(task)).await {
            ExecutionEnd::Outage(why) => Err(Outage(why)),
            ExecutionEnd::Failed(failure @ Failure::Outage(_)) => Err(Outage(failure.to_string())),
            ExecutionEnd::Failed(failure) => Ok(Err(failure)),
            _ => Ok(Ok(())),
        }
    }

    async fn run_work(&self, work: Work) -> Result<(), Failure> {
        match (work, self.model.subscribers.iter().find_map(|subscriber| subscriber.library_claims())) {
            (Work::Reset(created, sequences), Some(endpoint)) => {
                let hooks = Endpoint::new(&endpoint.program, "resets", self.model.name, TIMEOUT);
                sidecar::reset(&self.inbox, (&self.model, &self.run), &hooks, created, sequences).await
            }
            (Work::Apply(events), Some(_)) => self.post_unblocked(events).await,
            (work, _) => self.transaction(work).await,
        }
    }

    /// Like [`Applier::run_unblocked`], for a library. Each request has its own commit, so a failure may leave some events applied.
    async fn post_unblocked(&self, events: Vec<Feed>) -> Result<(), Failure> {
        let (free, blocked) = split_blocked(&self.inbox.pool, events).await?;
        if !blocked.is_empty() {
            self.transaction(Work::SetAside(blocked)).await?;
        }
        for stretch in Vec::from_iter(free.chunk_by(|(one, _), (next, _)| one.name() == next.name())) {
            let events = Vec::from_iter(stretch.iter().map(|(_, event)| event));
            sidecar::apply(&self.inbox, &self.run, &stretch[0].0, &events).await?;
        }
        Ok(())
    }

    async fn transaction(&self, work: Work) -> Result<(), Failure> {
        let SqlInbox { database, context, .. } = &self.inbox;
        let begun = match &work {
            Work::Apply(events) if events.len() > 1 => Tx::begin_shared(database, context, Writes::AtOnce).await,
            Work::SetAside(_) => Tx::begin_upkeep(database, context, self.model.leader(), Uuid::nil()).await,
            // Work that runs alone waits for its locks.
            _ => Tx::begin_root(database, context, self.model.leader(), context.clock.draw_id()).await,
        };
        let mut tx = begun.map_err(|error| Failure::Outage(error.into()))?;
        let done = match work {
            Work::Reset(created, sequences) => self.run_hooks(&mut tx, created, sequences).await,
            Work::Apply(events) => self.run_unblocked(&mut tx, events).await,
            Work::SetAside(events) => self.claim_and_set_aside(&mut tx, events).await,
        };
        if done.is_ok() {
            tx.commit().await?;
        } else {
            tx.rollback().await?;
        }
        done
    }

    async fn run_hooks(
        &self,
        tx: &mut Tx,
        created: OffsetDateTime,
        sequences: RangeInclusive<u64>,
    ) -> Result<(), Failure> {
        let begin_feeding = sqlx::query!(
            r#"
            update mesh.rebuild
            set state = 'feeding', is_incomplete = true, stream_created = $3, first_sequence = $4, next_sequence = $4, last_sequence = $5,
                set_aside = 0, error = null
            where subscriber = any ($1) and run = $2 and state = 'resetting'
            "#,
            &self.model.names,
            self.run.number,
            created,
            sequences.start().cast_signed(),
            sequences.end().cast_signed(),
        );
        if begin_feeding.execute(&mut **tx).await?.rows_affected() > 0 {
            for subscriber in self.model.subscribers.iter().filter(|subscriber| subscriber.options().rebuilds) {
                subscriber.reset(tx).await?;
            }
        }
        refuse_published(tx)
    }

    /// Returns the events that this run has not applied yet. Of two copies, the first counts.
    ///
    /// A run that has ended or was replaced claims nothing. Dead letters are left to a redrive, and discarded events stay discarded.
    async fn claim(&self, tx: &mut Tx, mut events: Vec<Feed>) -> sqlx::Result<Vec<Feed>> {
        let (subscribers, ids, contents): (Vec<&str>, Vec<Uuid>, Vec<i64>) =
            events.iter().map(|(subscriber, event)| (subscriber.name(), event.id(), event.content().0)).collect();
        let claim = sqlx::query!(
            r#"
            insert into mesh.inbox as i (event_id, subscriber, content, rebuild)
            select distinct on (c.event_id, c.subscriber) c.event_id, c.subscriber, c.content, $2::integer
            from unnest($1::text[], $3::uuid[], $4::bigint[]) as c (subscriber, event_id, content)
            where c.subscriber in (select subscriber from mesh.rebuild where run = $2 and state = 'feeding')
            order by c.event_id, c.subscriber
            on conflict (event_id, subscriber) do update set rebuild = $2
            where coalesce(i.rebuild, 0) < $2 and i.no_effect is distinct from 'dead_letter'
            returning event_id, subscriber
            "#,
            &subscribers as &[&str],
            self.run.number,
            &ids,
            &contents,
        );
        let claimed = claim.fetch_all(&mut **tx).await?;
        let mut claimed: HashSet<_> = claimed.iter().map(|row| (row.subscriber.as_str(), row.event_id)).collect();
        events.retain(|(subscriber, event)| claimed.remove(&(subscriber.name(), event.id())));
        Ok(events)
    }

    /// Handles the events, and parks those that follow a dead letter of their subscriber and key.
    async fn run_unblocked(&self, tx: &mut Tx, events: Vec<Feed>) -> Result<(), Failure> {
        let events = self.claim(tx, events).await?;
        let (free, blocked) = split_blocked(&mut **tx, events).await?;
        self.set_aside(tx, &blocked).await?;
        let stretches = free.chunk_by(|(one, _), (next, _)| one.name() == next.name());
        for round in Vec::from_iter(stretches.flat_map(rounds)) {
            run_handlers(tx, &round).await?;
        }
        Ok(())
    }

    async fn claim_and_set_aside(&self, tx: &mut Tx, events: Vec<(Feed, Setback)>) -> Result<(), Failure> {
        for (event, outcome) in events {
            if let Some(event) = self.claim(tx, vec![event]).await?.pop() {
                self.set_aside(tx, &[(event, outcome)]).await?;
            }
        }
        Ok(())
    }

    /// Turns claimed events into dead letters.
    async fn set_aside(&self, tx: &mut Tx, events: &[(Feed, Setback)]) -> Result<(), Failure> {
        for ((subscriber, event), outcome) in events {
            let unclaim = sqlx::query!(
                "delete from mesh.inbox where subscriber = $1 and rebuild = $2 and event_id = $3",
                subscriber.name(),
                self.run.number,
                event.id(),
            );
            unclaim.execute(&mut **tx).await?;
            let event_type = event.event_type_text();
            let letter = outcome.letter(subscriber.name(), event, &event_type, 0, self.inbox.context.build);
            dead_letter::insert(&mut **tx, &letter).await?;
        }
        if !events.is_empty() {
            let count = sqlx::query!(
                "update mesh.rebuild set set_aside = set_aside + $3 where subscriber = $1 and run = $2",
                self.model.leader(),
                self.run.number,
                i64::try_from(events.len())?,
            );
            count.execute(&mut **tx).await?;
        }
        Ok(())
    }
}

/// Separates the events that follow a dead letter of their subscriber and key.
async fn split_blocked(db: impl PgExecutor<'_>, events: Vec<Feed>) -> sqlx::Result<(Vec<Feed>, Vec<(Feed, Setback)>)> {
    let (subscribers, keys): (Vec<&str>, Vec<&str>) =
        events.iter().map(|(subscriber, event)| (subscriber.name(), event.key())).unzip();
    // The first dead letter of each of these keys.
    let select = sqlx::query!(
        r#"
            select k.subscriber as "subscriber!", k.key as "key!", d.stream_sequence as "sequence!", d.event_id as "event_id!"
            from unnest($1::text[], $2::text[]) as k (subscriber, key)
            cross join lateral (select stream_sequence, event_id from mesh.dead_letter
                                where subscriber = k.subscriber and partition_key = k.key and state <> 'discarded'
                                order by stream_sequence, id limit 1) d
            "#,
        &subscribers as &[&str],
        &keys as &[&str],
    );
    let blocking = select.fetch_all(db).await?;
    let mut free = Vec::new();
    let mut blocked = Vec::new();
    for (subscriber, event) in events {
        let first = blocking.iter().find(|first| first.subscriber == subscriber.name() && first.key == event.key());
        match first.filter(|first| first.sequence.unsigned_abs() <= event.stream_sequence()) {
            Some(first) => {
                let detail = format!("{} of the same key is kept as a dead letter", first.event_id);
                blocked.push(((subscriber, event), Setback::Parked(ParkReason::Behind(first.event_id), detail)));
            }
            None => free.push((subscriber, event)),
        }
    }
    Ok((free, blocked))
}

/// Splits events of one subscriber. A batch handler gets each key at most once in a call, so a key's nth event goes into the nth round.
fn rounds(events: &[Feed]) -> Vec<Vec<Unit>> {
    let mut rounds = Vec::<Vec<Unit>>::new();
    let mut seen = HashMap::<String, usize>::new();
    for (subscriber, incoming) in events.iter().cloned() {
        let round = match subscriber.kind() {
            HandlerKind::Batch => *seen.entry(incoming.key().to_owned()).and_modify(|round| *round += 1).or_default(),
            _ => 0,
        };
        rounds.resize_with(rounds.len().max(round + 1), Vec::new);
        rounds[round].push(Unit { subscriber, incoming, span: Span::none() });
    }
    rounds
}

async fn run_handlers(tx: &mut Tx, units: &[Unit]) -> Result<(), Failure> {
    let parts = parts(units, &vec![true; units.len()], None);
    if parts.iter().map(|part| part.units.len()).sum::<usize>() < units.len() {
        // An event that cannot be decoded was left out. Decode again for the error.
        for unit in units {
            Arc::clone(&unit.subscriber).prepare(&unit.incoming, 1).or_reject()?;
        }
    }
    for part in parts {
        batch::run(tx, part, units).await.map_err(|broken| match broken {
            Broken::Failed(failure) => failure,
            Broken::Database(error) => error.into(),
            Broken::TimedOut(_) | Broken::Interrupted(_) => broken.into(),
        })?;
        refuse_published(tx)?;
    }
    Ok(())
}

/// Catches a handler that publishes despite its declaration.
fn refuse_published(tx: &Tx) -> Result<(), Failure> {
    if tx.has_published() {
        return Err(Failure::Reject(anyhow!("the subscriber published or scheduled an event during a rebuild")));
    }
    Ok(())
}
