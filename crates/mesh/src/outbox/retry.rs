//! Returns rows whose publish attempts were exhausted to the outbox. They keep their `seq`, and so precede later rows of their
//! keys.

use protocol::outbox::RetryFilter;
use sha2::{Digest, Sha256};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

/// The maximum number of rows in one retry.
const ROWS_MAX: i64 = 10_000;

/// The rows that a retry would put back.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Dead {
    /// The rows' `seq` values, in order.
    pub(crate) members: Vec<i64>,
    pub(crate) digest: Vec<u8>,
    /// The number of rows that were not selected, but precede a selected row in their key.
    pub(crate) included: usize,
    /// Whether more rows match the filter than one retry takes.
    pub(crate) more: bool,
}

/// Finds the rows that match `filter`, and their predecessors in their keys.
pub(crate) async fn find(pool: &PgPool, filter: &RetryFilter) -> sqlx::Result<Dead> {
    let rows = sqlx::query!(
        r#"
        with picked as (
            select bucket_group, seq, partition_key from mesh.outbox_dead
            where ($1::uuid is null or event_id = $1) and ($2::text is null or partition_key = $2)
              and ($3::text is null or event_type = $3)
            order by seq
            limit $4
        ), keys as (
            select partition_key, max(seq) as last from picked group by partition_key
        )
        select d.seq, d.event_id, d.attempts, p.seq is not null as "picked!"
        from keys k
        join mesh.outbox_dead d on d.partition_key = k.partition_key and d.seq <= k.last
        left join picked p on p.bucket_group = d.bucket_group and p.seq = d.seq
        order by d.seq
        "#,
        filter.event_id,
        filter.key,
        filter.event_type,
        ROWS_MAX + 1,
    )
    .fetch_all(pool)
    .await?;
    let picked = rows.iter().filter(|row| row.picked).count();
    let more = picked > usize::try_from(ROWS_MAX).unwrap_or(usize::MAX);
    let rows = if more { &rows[..rows.len() - 1] } else { &rows[..] };
    let lines: String = rows.iter().map(|row| line(row.seq, row.event_id, row.attempts)).collect();
    Ok(Dead {
        members: rows.iter().map(|row| row.seq).collect(),
        digest: Sha256::digest(lines).to_vec(),
        included: rows.iter().filter(|row| !row.picked).count(),
        more,
    })
}

fn line(seq: i64, event_id: Uuid, attempts: i32) -> String {
    format!("{seq} {event_id} {attempts}\n")
}

/// The digest of the rows as they are now; they are locked until the end of the transaction.
pub(crate) async fn digest_now(connection: &mut PgConnection, members: &[i64]) -> sqlx::Result<Vec<u8>> {
    let rows = sqlx::query!(
        "select seq, event_id, attempts from mesh.outbox_dead where seq = any ($1) order by seq for update",
        members,
    )
    .fetch_all(connection)
    .await?;
    let lines: String = rows.iter().map(|row| line(row.seq, row.event_id, row.attempts)).collect();
    Ok(Sha256::digest(lines).to_vec())
}

/// Puts the rows back with their old `seq` and a fresh set of attempts.
///
/// Those values lie below the relays' floors, where no row is expected any more. So each group's epoch is raised: its holder
/// then rereads it from the beginning, and settles nothing that it read before. A later holder starts from the beginning
/// anyway.
pub(crate) async fn put_back(connection: &mut PgConnection, members: &[i64]) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        with returned as (
            delete from mesh.outbox_dead where seq = any ($1)
            returning bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload,
                      occurred_at, created_at, error
        ), read_anew as (
            update mesh.outbox_lease set epoch = epoch + 1
            where bucket_group in (select bucket_group from returned)
        )
        insert into mesh.outbox
            (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
             created_at, attempts, last_error)
        overriding system value
        select bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
               created_at, 0, error
        from returned
        "#,
        members,
    )
    .execute(connection)
    .await?;
    Ok(())
}
