//! Claims a dead letter inside its handler's transaction.

use sqlx::PgConnection;
use uuid::Uuid;

use crate::base::failpoints;
use crate::delivery::Incoming;
use crate::handler::failure::Failure;
use crate::store::postgres::claims::{self, Claim};

/// A dead letter that is being rerun. `mesh.claim` reads its JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Letter {
    pub(super) id: i64,
    /// Its position in an operation; `None` for an automatic retry.
    pub(super) item: Option<Item>,
}

/// One member of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(super) struct Item {
    pub(super) operation_id: Uuid,
    pub(super) position: i32,
}

/// The fields of a locked dead letter.
struct Locked {
    key: String,
    stream_sequence: i64,
    is_discarded: bool,
}

impl Letter {
    /// A dead letter that is run outside any operation.
    pub(crate) fn alone(id: i64) -> Self {
        Self { id, item: None }
    }

    /// Replaces the dead letter and its inbox row with a new claim. This takes effect only if the transaction commits.
    ///
    /// The inbox row may have expired. The dead letter alone shows that the delivery has had no effect, because the transaction
    /// of that effect removes it.
    pub(crate) async fn claim(
        &self,
        connection: &mut PgConnection,
        subscriber: &str,
        incoming: &Incoming,
    ) -> Result<Claim, Failure> {
        if self.item.is_none() && self.claim_if_first(connection, subscriber, incoming).await? {
            failpoints::hit("redrive.after_requeue");
            return Ok(Claim::Claimed);
        }
        let Some(locked) = self.lock(connection).await? else {
            return Ok(if self.is_kept(connection).await? { Claim::Elsewhere } else { Claim::Duplicate });
        };
        if locked.is_discarded && !self.is_asked_for(connection).await? {
            return Ok(Claim::Elsewhere);
        }
        // A build that can decode what the previous one could not may find a different key from the stored one.
        let keys = [locked.key, incoming.key().to_owned()];
        if let Some(event) = self.earlier(connection, subscriber, incoming, &keys, locked.stream_sequence).await? {
            return Ok(Claim::Behind(event));
        }
        self.remove(connection).await?;
        let is_claimed = insert_claim(connection, incoming, subscriber).await?;
        // Ask after writing to the inbox: a rebuild waits only for the transactions that have done so.
        if claims::is_being_rebuilt(connection, subscriber).await? {
            return Ok(Claim::Elsewhere);
        }
        failpoints::hit("redrive.after_requeue");
        Ok(if is_claimed { Claim::Claimed } else { Claim::Duplicate })
    }

    /// Does all of [`Letter::claim`] in one statement if nothing is in the way, as in a backlog. Otherwise it changes nothing.
    async fn claim_if_first(
        &self,
        connection: &mut PgConnection,
        subscriber: &str,
        incoming: &Incoming,
    ) -> sqlx::Result<bool> {
        let claimed = sqlx::query!(
            r#"
            with locked as materialized (
                select id, event_id, partition_key, state, stream_sequence from mesh.dead_letter where id = $1 for update skip locked
            ), claimed as (
                update mesh.inbox set no_effect = null, settled_at = now(), content = $5
                where event_id = $2 and subscriber = $3 and no_effect = 'dead_letter'
                  and exists (select from locked where event_id = $2 and partition_key = $4 and state = 'parked')
                  and $1 = (select id from mesh.dead_letter where subscriber = $3 and partition_key = $4 and state <> 'discarded'
                            order by stream_sequence, id limit 1)
                  and not exists (select from locked, mesh.earlier_of_key($3, $4, $2, locked.stream_sequence))
                  and not mesh.is_being_rebuilt($3)
                returning event_id
            )
            delete from mesh.dead_letter where id = $1 and exists (select from claimed)
            "#,
            self.id,
            incoming.id(),
            subscriber,
            incoming.key(),
            incoming.content().0,
        );
        Ok(claimed.execute(connection).await?.rows_affected() == 1)
    }

    /// Locks the dead letter; `None` if it is gone or another transaction holds it.
    async fn lock(&self, connection: &mut PgConnection) -> sqlx::Result<Option<Locked>> {
        sqlx::query_as!(
            Locked,
            r#"
            select partition_key as key, stream_sequence, state = 'discarded' as "is_discarded!"
            from mesh.dead_letter where id = $1 for update skip locked
            "#,
            self.id,
        )
        .fetch_optional(connection)
        .await
    }

    /// Whether an operation still has this item open. A discard withdraws it from earlier operations, so this one came later.
    async fn is_asked_for(&self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        let Some(Item { operation_id, position }) = self.item else { return Ok(false) };
        sqlx::query_scalar!(
            r#"
            select exists (select from mesh.operation_item where operation_id = $1 and position = $2 and outcome is null)
                   as "is_open!"
            "#,
            operation_id,
            position,
        )
        .fetch_one(connection)
        .await
    }

    async fn is_kept(&self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        sqlx::query_scalar!(r#"select exists (select from mesh.dead_letter where id = $1) as "kept!""#, self.id)
            .fetch_one(connection)
            .await
    }

    /// Returns the event of the subscriber's preceding dead letter of the same key, or else that of another subscriber's which
    /// must go first.
    async fn earlier(
        &self,
        connection: &mut PgConnection,
        subscriber: &str,
        incoming: &Incoming,
        keys: &[String],
        stream_sequence: i64,
    ) -> sqlx::Result<Option<Uuid>> {
        sqlx::query_scalar!(
            r#"
            select coalesce((select event_id from mesh.dead_letter
                             where subscriber = $1 and partition_key = any ($2) and state <> 'discarded'
                               and (stream_sequence, id) < ($3, $4)
                             order by stream_sequence desc, id desc limit 1),
                            (select earlier_event from mesh.earlier_of_key($1, $5, $6, $3)))
            "#,
            subscriber,
            keys,
            stream_sequence,
            self.id,
            incoming.key(),
            incoming.id(),
        )
        .fetch_one(connection)
        .await
    }

    /// Removes the dead letter, and its mark in the inbox.
    async fn remove(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        sqlx::query!(
            r#"
            with removed as (
                delete from mesh.dead_letter where id = $1 returning event_id, subscriber
            )
            delete from mesh.inbox i using removed r
            where i.event_id = r.event_id and i.subscriber = r.subscriber and i.no_effect = 'dead_letter'
            "#,
            self.id,
        )
        .execute(connection)
        .await?;
        Ok(())
    }

    /// Records the outcome in the handler's transaction, so that the operation reports a redrive if and only if it committed.
    pub(crate) async fn settle(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        let Some(Item { operation_id, position }) = self.item else { return Ok(()) };
        sqlx::query!(
            r#"
            with ended as (
                update mesh.operation_item set outcome = 'redriven', detail = null, ended_at = clock_timestamp()
                where operation_id = $1 and position = $2
            )
            update mesh.operation set failures_in_row = 0, last_signature = null where operation_id = $1
            "#,
            operation_id,
            position,
        )
        .execute(connection)
        .await?;
        Ok(())
    }

    /// Corrects the outcome of a redrive whose claim has committed, and whose program has then failed.
    pub(crate) async fn revoke(&self, connection: &mut PgConnection, detail: &str) -> sqlx::Result<()> {
        let Some(Item { operation_id, position }) = self.item else { return Ok(()) };
        let update = sqlx::query!(
            "update mesh.operation_item set outcome = 'failed', detail = $3 where operation_id = $1 and position = $2",
            operation_id,
            position,
            super::text(detail),
        );
        update.execute(connection).await.map(drop)
    }
}

async fn insert_claim(connection: &mut PgConnection, incoming: &Incoming, subscriber: &str) -> sqlx::Result<bool> {
    let claimed = sqlx::query!(
        "insert into mesh.inbox (event_id, subscriber, content) values ($1, $2, $3) on conflict do nothing",
        incoming.id(),
        subscriber,
        incoming.content().0,
    )
    .execute(connection)
    .await?;
    Ok(claimed.rows_affected() == 1)
}
