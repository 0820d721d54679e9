//! Tells the gaps that erasures have left in the stream from those that the database has no record of.

use envelope::Timestamp;
use sqlx::PgPool;
use time::OffsetDateTime;

/// The sequence at which a stream that starts at `first` would start if nothing had been erased from it.
pub(crate) async fn unexpired_from(pool: &PgPool, first: u64) -> sqlx::Result<u64> {
    let select = sqlx::query_scalar!(
        r#"
        select lower(head) as "first!" from unnest((select range_agg(stream_head) from mesh.erasure)) as head
        where head @> ($1::bigint - 1)
        "#,
        first.cast_signed(),
    );
    Ok(select.fetch_optional(pool).await?.map_or(first, i64::unsigned_abs))
}

/// Those of the `deleted` sequences that no recorded erasure names.
pub(crate) async fn unrecorded(pool: &PgPool, created: OffsetDateTime, deleted: &[u64]) -> sqlx::Result<Vec<u64>> {
    let select = sqlx::query_scalar!(
        r#"select unnest($2::bigint[]) as "sequence!" except select stream_sequence from mesh.erased_message where stream_created = $1"#,
        as_recorded(created),
        &Vec::from_iter(deleted.iter().map(|at| at.cast_signed())),
    );
    Ok(select.fetch_all(pool).await?.into_iter().map(i64::unsigned_abs).collect())
}

/// The number of erased messages of these types, without those before `from`, which would have expired by now. Those of an
/// earlier stream count, since a new one is filled without them.
pub(crate) async fn erased(pool: &PgPool, types: &[String], created: OffsetDateTime, from: u64) -> sqlx::Result<u64> {
    let select = sqlx::query_scalar!(
        r#"
        select count(*) as "count!" from mesh.erased_message
        where event_type = any ($1) and (stream_created <> $2 or stream_sequence >= $3)
        "#,
        types,
        as_recorded(created),
        from.cast_signed(),
    );
    Ok(select.fetch_one(pool).await?.unsigned_abs())
}

/// An order has the stream's creation time in milliseconds.
fn as_recorded(created: OffsetDateTime) -> OffsetDateTime {
    Timestamp::from_offset(created).as_offset()
}
