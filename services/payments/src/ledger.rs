//! Event-sourced accounts: each is a stream of ledger entries, folded on every load.
//!
//! The entries are the only source of the balance. A snapshot speeds up a load but never changes its result.

mod entries;
mod snapshot;

use sqlx::PgExecutor;
use uuid::Uuid;

use crate::domain::{Account, Entry, LedgerError};
use entries::EntryRow;

pub use entries::{Recorded, entries};

/// Reads an account.
///
/// # Errors
/// When a statement fails or the stored entries are not a valid sequence.
pub async fn load<C>(connection: &mut C, customer_id: Uuid) -> sqlx::Result<Option<Account>>
where
    for<'c> &'c mut C: PgExecutor<'c>,
{
    let stream_id = stream_id(customer_id);
    let snapshot = snapshot::find(&mut *connection, &stream_id, customer_id).await?;
    // Read after the snapshot, in a separate statement: concurrent entries may or may not be seen, but there is no gap.
    let rows = sqlx::query_as!(
        EntryRow,
        r#"
        select stream_version, event_type, payload, recorded_at
        from event_store
        where stream_id = $1 and stream_version > $2
        order by stream_version
        "#,
        stream_id,
        snapshot.map_or(0, |account| account.version),
    )
    .fetch_all(connection)
    .await?;
    rows.into_iter().try_fold(snapshot, |before, row| {
        let Recorded { version, entry, .. } = row.into_recorded(customer_id)?;
        let after =
            Account::after(before, customer_id, &entry).map_err(|source| broken(customer_id, version, source))?;
        Ok(Some(after))
    })
}

/// Reads an account and makes its other writers wait until the transaction ends.
///
/// The lock is only an optimisation: writers of a busy account wait instead of retrying. Correctness comes from the primary
/// key; see [`append`].
///
/// # Errors
/// Those of [`load`].
pub async fn load_for_update<C>(connection: &mut C, customer_id: Uuid) -> sqlx::Result<Option<Account>>
where
    for<'c> &'c mut C: PgExecutor<'c>,
{
    // A separate statement: the load must start after the wait, to see the previous writer's commit.
    sqlx::query!("select pg_advisory_xact_lock(hashtextextended($1, 0))", stream_id(customer_id))
        .execute(&mut *connection)
        .await?;
    load::<C>(connection, customer_id).await
}

/// Appends an entry to an account. `before` is its latest state, or `None` for the first entry.
///
/// # Errors
/// A unique violation when another writer has appended to the same state: retry from a fresh read. Also when a statement fails
/// or the entry is invalid in that state.
pub async fn append<C>(
    connection: &mut C,
    customer_id: Uuid,
    before: Option<Account>,
    entry: &Entry,
) -> sqlx::Result<Account>
where
    for<'c> &'c mut C: PgExecutor<'c>,
{
    let version = before.map_or(0, |account| account.version) + 1;
    let after = Account::after(before, customer_id, entry).map_err(|source| broken(customer_id, version, source))?;
    let stream_id = stream_id(customer_id);
    let (event_type, payload) = entries::columns(entry)?;
    sqlx::query!(
        "insert into event_store (stream_id, stream_version, event_type, payload) values ($1, $2, $3, $4)",
        stream_id,
        version,
        event_type,
        payload,
    )
    .execute(&mut *connection)
    .await?;
    snapshot::take_if_due(connection, &stream_id, &after).await?;
    Ok(after)
}

fn stream_id(customer_id: Uuid) -> String {
    format!("account-{customer_id}")
}

/// A stored entry that cannot follow the ones before it.
#[derive(Debug, thiserror::Error)]
#[error("entry {version} of the account of {customer_id} cannot follow")]
struct BrokenLedger {
    customer_id: Uuid,
    version: i64,
    source: LedgerError,
}

fn broken(customer_id: Uuid, version: i64, source: LedgerError) -> sqlx::Error {
    sqlx::Error::Decode(Box::new(BrokenLedger { customer_id, version, source }))
}

#[cfg(test)]
mod tests;
