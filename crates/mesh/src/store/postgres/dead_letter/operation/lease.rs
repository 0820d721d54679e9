//! Leases an operation to one replica, and finds its next member. The lease only avoids contention: the row locks on the dead
//! letters decide what is done.

use sqlx::PgPool;
use uuid::Uuid;

use crate::store::postgres::dead_letter::claim::Item;

/// How long a dead replica delays its operation. A lease with more than twice this time left was written before the database's
/// clock was set back.
const LEASE_SECONDS: f64 = 10.0;

/// An operation that this replica works on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leased {
    pub(in super::super) operation_id: Uuid,
    pub(in super::super) rate_per_second: u32,
}

/// The next member of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Next {
    pub(in super::super) item: Item,
    pub(in super::super) letter: i64,
    /// Work on it has begun, and no outcome is recorded.
    pub(in super::super) is_begun: bool,
}

impl Leased {
    /// Takes the oldest operation that no other replica holds.
    pub(in super::super) async fn take(pool: &PgPool, owner: Uuid) -> sqlx::Result<Option<Self>> {
        let row = sqlx::query!(
            r#"
            update mesh.operation set owner = $1, expires_at = clock_timestamp() + make_interval(secs => $2)
            where operation_id = (
                select operation_id from mesh.operation
                where state = 'running'
                  and (owner = $1
                       or not expires_at between clock_timestamp() and clock_timestamp() + 2 * make_interval(secs => $2))
                order by requested_at
                limit 1
                for update skip locked
            )
            returning operation_id, rate_per_second
            "#,
            owner,
            LEASE_SECONDS,
        )
        .fetch_optional(pool)
        .await?;
        Ok(row.map(|row| Self { operation_id: row.operation_id, rate_per_second: row.rate_per_second.unsigned_abs() }))
    }

    /// Renews the lease. Returns false when the operation was stopped, or another replica has it.
    pub(in super::super) async fn renew(&self, pool: &PgPool, owner: Uuid) -> sqlx::Result<bool> {
        let renewed = sqlx::query!(
            r#"
            update mesh.operation set expires_at = clock_timestamp() + make_interval(secs => $3)
            where operation_id = $1 and owner = $2 and state = 'running'
            "#,
            self.operation_id,
            owner,
            LEASE_SECONDS,
        )
        .execute(pool)
        .await?;
        Ok(renewed.rows_affected() == 1)
    }

    /// The first member without an outcome.
    pub(in super::super) async fn next(&self, pool: &PgPool) -> sqlx::Result<Option<Next>> {
        let row = sqlx::query!(
            r#"
            select position, member, begun_at is not null as "begun!"
            from mesh.operation_item
            where operation_id = $1 and outcome is null
            order by position
            limit 1
            "#,
            self.operation_id,
        )
        .fetch_optional(pool)
        .await?;
        Ok(row.map(|row| Next {
            item: Item { operation_id: self.operation_id, position: row.position },
            letter: row.member,
            is_begun: row.begun,
        }))
    }

    /// Marks the operation as finished, once every member has its outcome.
    pub(in super::super) async fn finish(&self, pool: &PgPool) -> sqlx::Result<()> {
        sqlx::query!(
            r#"
            update mesh.operation set state = 'finished', finished_at = now()
            where operation_id = $1 and state = 'running'
            "#,
            self.operation_id,
        )
        .execute(pool)
        .await?;
        Ok(())
    }

    /// Releases the lease, so that any replica can take the operation.
    pub(in super::super) async fn resign(&self, pool: &PgPool, owner: Uuid) -> sqlx::Result<()> {
        sqlx::query!(
            "update mesh.operation set owner = null, expires_at = '-infinity' where operation_id = $1 and owner = $2",
            self.operation_id,
            owner,
        )
        .execute(pool)
        .await?;
        Ok(())
    }
}
