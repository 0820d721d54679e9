//! Inbox claims: they record which subscriber has settled which event, so that a redelivery is a no-op.

use std::collections::HashSet;

use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use crate::delivery::content::Content;

/// The result of claiming a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// Ours, if this transaction commits. A concurrent claim of the same delivery waits for that.
    Claimed,
    /// Already settled or dead-lettered.
    Duplicate,
    /// Blocked by this earlier event of the same key, which is dead-lettered.
    Behind(Uuid),
    /// Blocked by this earlier event of the same key, which is [queued](crate::delivery::queue).
    Queued(Uuid),
    /// Another transaction is working on it; the next execution sees the outcome.
    Elsewhere,
}

/// Claims the delivery of an event to a subscriber, unless an earlier event of its key is in the way or the subscriber is being
/// rebuilt. The SQL function `mesh.must_wait` decides that.
pub(crate) async fn claim(
    connection: &mut PgConnection,
    event_id: Uuid,
    subscriber: &str,
    key: &str,
    content: Content,
) -> sqlx::Result<Claim> {
    let claimed = sqlx::query!(
        r#"
        insert into mesh.inbox (event_id, subscriber, content)
        select $1, $2, $4
        where not exists (select from mesh.must_wait($2, $3, $1))
        on conflict do nothing
        "#,
        event_id,
        subscriber,
        key,
        content.0,
    )
    .execute(&mut *connection)
    .await?;
    if claimed.rows_affected() == 1 {
        return Ok(Claim::Claimed);
    }
    why_not(connection, event_id, subscriber, key).await
}

/// Finds out why a claim failed: the delivery is already settled or dead-lettered, or waits behind another.
async fn why_not(connection: &mut PgConnection, event_id: Uuid, subscriber: &str, key: &str) -> sqlx::Result<Claim> {
    let row = sqlx::query!(
        r#"
        select exists (select from mesh.inbox where event_id = $1 and subscriber = $2) as "settled!",
               behind, is_queued as "is_queued!"
        from mesh.obstacle($2, $3, $1)
        "#,
        event_id,
        subscriber,
        key,
    )
    .fetch_one(connection)
    .await?;
    match (row.settled, row.behind) {
        (true, _) => Ok(Claim::Duplicate),
        (false, Some(event)) if row.is_queued => Ok(Claim::Queued(event)),
        (false, Some(event)) => Ok(Claim::Behind(event)),
        // The dead letter that was in the way has just been redriven or discarded, or a rebuild has just begun.
        (false, None) => Ok(Claim::Elsewhere),
    }
}

/// Whether the subscriber is being rebuilt, so that none of its deliveries may be claimed.
pub(crate) async fn is_being_rebuilt(connection: &mut PgConnection, subscriber: &str) -> sqlx::Result<bool> {
    let select = sqlx::query_scalar!(r#"select mesh.is_being_rebuilt($1) as "is_running!""#, subscriber,);
    select.fetch_one(connection).await
}

/// Whether a delivery was settled or dead-lettered.
pub(crate) async fn is_concluded(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<bool> {
    sqlx::query_scalar!(
        r#"select exists (select from mesh.inbox where event_id = $1 and subscriber = $2) as "is_concluded!""#,
        event_id,
        subscriber,
    )
    .fetch_one(pool)
    .await
}

/// The deliveries of these events that were settled or dead-lettered, each as the event's id and the subscriber.
pub(crate) async fn concluded(pool: &PgPool, ids: &[Uuid]) -> sqlx::Result<HashSet<(Uuid, String)>> {
    let rows = sqlx::query!("select event_id, subscriber from mesh.inbox where event_id = any ($1)", ids);
    Ok(rows.fetch_all(pool).await?.into_iter().map(|row| (row.event_id, row.subscriber)).collect())
}

/// Returns the content digest that was recorded for a delivery, if any.
pub(crate) async fn content(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<Option<Content>> {
    let found = sqlx::query_scalar!(
        "select content from mesh.inbox where event_id = $1 and subscriber = $2",
        event_id,
        subscriber
    );
    Ok(found.fetch_optional(pool).await?.flatten().map(Content))
}

/// One delivery of many that are claimed by one statement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claimant<'a> {
    pub(crate) event_id: Uuid,
    pub(crate) subscriber: &'a str,
    pub(crate) key: &'a str,
    pub(crate) content: Content,
}

/// Claims many deliveries, each as [`claim`] would, and returns which claims succeeded. The others are delivered in their own
/// transactions, which find out why.
pub(crate) async fn claim_all(connection: &mut PgConnection, claimants: &[Claimant<'_>]) -> sqlx::Result<Vec<bool>> {
    let ids: Vec<Uuid> = claimants.iter().map(|claimant| claimant.event_id).collect();
    let subscribers: Vec<&str> = claimants.iter().map(|claimant| claimant.subscriber).collect();
    let keys: Vec<&str> = claimants.iter().map(|claimant| claimant.key).collect();
    let contents: Vec<i64> = claimants.iter().map(|claimant| claimant.content.0).collect();
    // Insert in a fixed order, so that two transactions that claim the same deliveries cannot deadlock.
    let claimed = sqlx::query!(
        r#"
        insert into mesh.inbox (event_id, subscriber, content)
        select c.event_id, c.subscriber, c.content
        from unnest($1::uuid[], $2::text[], $3::text[], $4::bigint[]) with ordinality
             as c (event_id, subscriber, partition_key, content, position)
        where not exists (select from mesh.must_wait(c.subscriber, c.partition_key, c.event_id))
        order by c.event_id, c.subscriber, c.position
        on conflict do nothing
        returning event_id, subscriber
        "#,
        &ids,
        &subscribers as &[&str],
        &keys as &[&str],
        &contents,
    )
    .fetch_all(connection)
    .await?;
    // Remove each claim as it is matched: of two copies in one transaction, the first wins and the second is a duplicate.
    let mut claimed: HashSet<(Uuid, &str)> =
        claimed.iter().map(|row| (row.event_id, row.subscriber.as_str())).collect();
    Ok(claimants.iter().map(|claimant| claimed.remove(&(claimant.event_id, claimant.subscriber))).collect())
}

/// Releases claims that this transaction made.
pub(crate) async fn unclaim(connection: &mut PgConnection, claimants: &[Claimant<'_>]) -> sqlx::Result<()> {
    let ids: Vec<Uuid> = claimants.iter().map(|claimant| claimant.event_id).collect();
    let subscribers: Vec<&str> = claimants.iter().map(|claimant| claimant.subscriber).collect();
    sqlx::query!(
        r#"
        delete from mesh.inbox i
        using unnest($1::uuid[], $2::text[]) as c (event_id, subscriber)
        where i.event_id = c.event_id and i.subscriber = c.subscriber
        "#,
        &ids,
        &subscribers as &[&str],
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// Records for many claimed deliveries why they changed nothing.
pub(crate) async fn record_no_effects(
    connection: &mut PgConnection,
    claimants: &[Claimant<'_>],
    reasons: &[&str],
) -> sqlx::Result<()> {
    let ids: Vec<Uuid> = claimants.iter().map(|claimant| claimant.event_id).collect();
    let subscribers: Vec<&str> = claimants.iter().map(|claimant| claimant.subscriber).collect();
    sqlx::query!(
        r#"
        update mesh.inbox i set no_effect = c.reason, settled_at = clock_timestamp()
        from unnest($1::uuid[], $2::text[], $3::text[]) as c (event_id, subscriber, reason)
        where i.event_id = c.event_id and i.subscriber = c.subscriber
        "#,
        &ids,
        &subscribers as &[&str],
        reasons as &[&str],
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// Records why a claimed delivery changed nothing, and when. That time is after any transaction that it waited for, which is
/// how a capture determines the winner of a race.
pub(crate) async fn record_no_effect(
    connection: &mut PgConnection,
    event_id: Uuid,
    subscriber: &str,
    reason: &str,
) -> sqlx::Result<()> {
    sqlx::query!(
        "update mesh.inbox set no_effect = $3, settled_at = clock_timestamp() where event_id = $1 and subscriber = $2",
        event_id,
        subscriber,
        reason,
    )
    .execute(connection)
    .await?;
    Ok(())
}

#[cfg(test)]
mod tests;
