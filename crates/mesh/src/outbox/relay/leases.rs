//! Divides the bucket groups among relays, with leases in the database.
//!
//! A lease expires by the database's clock; the holder stops two seconds earlier by its own monotonic clock. A database cannot
//! fence a publish, so a paused holder may publish a duplicate. The epoch prevents it from moving rows, and the inbox drops the
//! duplicate.
//!
//! A lease that ends implausibly far in the future was written before the clock was set back, and counts as expired. Otherwise
//! a dead relay's groups would stall for as long as the clock had been wrong.

use std::time::Duration;

use sqlx::PgConnection;
use tokio::time::Instant;
use uuid::Uuid;

use crate::base::context::ServiceContext;
use crate::base::patience;
use crate::outbox::BUCKET_GROUPS;

/// How long a lease lasts without renewal. The other relays check when it expires, so a killed relay's groups are
/// taken over within ten seconds.
const LEASE: Duration = Duration::from_secs(9);

/// How much earlier than the database the holder considers its lease over.
const MARGIN: Duration = Duration::from_secs(2);

/// A group that this relay holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) bucket_group: i16,
    pub(super) epoch: i64,
}

/// The outcome of a renewal.
#[derive(Debug)]
pub(super) struct Renewal {
    /// The groups that this relay may publish.
    pub(super) leases: Vec<Lease>,
    /// Whether this relay also holds surplus groups, which go to other relays once it has finished with them.
    pub(super) is_leaving: bool,
    /// Publish nothing after this instant without another renewal.
    pub(super) deadline: Instant,
    /// The time until the first lease of another relay expires, in case that relay is dead.
    pub(super) next_free: Option<Duration>,
}

/// Renews this relay's leases, releases those beyond its fair share, and acquires free ones up to that share.
///
/// A group is released in two steps, so that no row is moved without a lease. First it is omitted from the result; once the
/// relay has finished with it (`has_left`), another relay may take it.
pub(super) async fn renew(
    connection: &mut PgConnection,
    context: &ServiceContext,
    label: &str,
    has_left: impl Fn(i16) -> bool,
) -> sqlx::Result<Renewal> {
    let owner = context.instance;
    // Take the time before the first statement, so that the lease in the database can only end later.
    let deadline = Instant::now() + patience::limit(LEASE) - MARGIN;
    let seconds = patience::limit(LEASE).as_secs_f64();
    let longest = 2.0 * seconds;
    let Extended { mut leases, relays, next_free } = extend(connection, owner, label, [seconds, longest]).await?;
    let share = fair_share(relays);
    let surplus: Vec<i16> = leases.drain(share.min(leases.len())..).map(|lease| lease.bucket_group).collect();
    let left: Vec<i16> = surplus.iter().copied().filter(|group| has_left(*group)).collect();
    if !left.is_empty() {
        release(connection, owner, &left).await?;
    }
    if leases.len() < share {
        leases.extend(take_free(connection, owner, share - leases.len(), [seconds, longest]).await?);
    }
    Ok(Renewal { leases, is_leaving: left.len() < surplus.len(), deadline, next_free })
}

/// An equal share of all groups, rounded up so that none is left over.
fn fair_share(relays: i64) -> usize {
    let relays = usize::try_from(relays.max(1)).unwrap_or(1);
    (BUCKET_GROUPS as usize).div_ceil(relays)
}

/// The state of the leases when a relay has extended its own.
struct Extended {
    /// Sorted, so that every renewal picks the same surplus groups.
    leases: Vec<Lease>,
    /// The live relays, including this one.
    relays: i64,
    next_free: Option<Duration>,
}

/// Announces that this relay is alive, and extends its leases. Most renewals need no other statement.
async fn extend(
    connection: &mut PgConnection,
    owner: Uuid,
    label: &str,
    [seconds, longest]: [f64; 2],
) -> sqlx::Result<Extended> {
    let extend = sqlx::query!(
        r#"
        with announced as (
            insert into mesh.outbox_relay (owner, label, expires_at)
            values ($1, $2, clock_timestamp() + make_interval(secs => $3))
            on conflict (owner) do update set expires_at = excluded.expires_at
        ), extended as (
            update mesh.outbox_lease set expires_at = clock_timestamp() + make_interval(secs => $3)
            where owner = $1
            returning bucket_group, epoch
        )
        select array(select bucket_group from extended order by bucket_group) as "groups!",
               array(select epoch from extended order by bucket_group) as "epochs!",
               (select count(*) + 1 from mesh.outbox_relay
                where owner <> $1
                  and expires_at between clock_timestamp() and clock_timestamp() + make_interval(secs => $4)) as "relays!",
               (select extract(epoch from greatest(expires_at, clock_timestamp()) - clock_timestamp())::float8
                from mesh.outbox_lease where owner <> $1 order by expires_at limit 1) as next_free
        "#,
        owner,
        label,
        seconds,
        longest,
    );
    let row = extend.fetch_one(connection).await?;
    let leases = row.groups.into_iter().zip(row.epochs).map(|(bucket_group, epoch)| Lease { bucket_group, epoch });
    let next_free = row.next_free.map(|seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default());
    Ok(Extended { leases: leases.collect(), relays: row.relays, next_free })
}

async fn take_free(
    connection: &mut PgConnection,
    owner: Uuid,
    count: usize,
    [seconds, longest]: [f64; 2],
) -> sqlx::Result<Vec<Lease>> {
    sqlx::query_as!(
        Lease,
        r#"
        update mesh.outbox_lease
        set owner = $1, epoch = epoch + 1, expires_at = clock_timestamp() + make_interval(secs => $3)
        where bucket_group in (
            select bucket_group from mesh.outbox_lease
            where not expires_at between clock_timestamp() and clock_timestamp() + make_interval(secs => $4)
            order by bucket_group
            limit $2
            for update skip locked
        )
        returning bucket_group, epoch
        "#,
        owner,
        i64::try_from(count).unwrap_or(i64::MAX),
        seconds,
        longest,
    )
    .fetch_all(connection)
    .await
}

/// Releases groups for any relay to take.
async fn release(connection: &mut PgConnection, owner: Uuid, groups: &[i16]) -> sqlx::Result<()> {
    sqlx::query!(
        "update mesh.outbox_lease set owner = null, expires_at = '-infinity' where owner = $1 and bucket_group = any ($2)",
        owner,
        groups,
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// Releases all leases at shutdown, so that other replicas need not wait for them to expire.
pub(super) async fn resign(connection: &mut PgConnection, owner: Uuid) -> sqlx::Result<()> {
    sqlx::query!("update mesh.outbox_lease set owner = null, expires_at = '-infinity' where owner = $1", owner)
        .execute(&mut *connection)
        .await?;
    sqlx::query!(
        "delete from mesh.outbox_relay where owner = $1 or expires_at < clock_timestamp() - interval '1 hour'",
        owner
    )
    .execute(connection)
    .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::fair_share;

    #[test]
    fn fair_shares_are_rounded_up_to_cover_all_groups() {
        assert_eq!([1, 2, 3, 4, 5, 16, 40].map(fair_share), [16, 8, 6, 4, 4, 1, 1]);
        assert_eq!(fair_share(0), 16, "a relay counts itself even when its row has just run out");
    }
}
