//! Leases a subscriber's background work to one replica. Claims decide what is done; the lease only keeps replicas from counting
//! each other's attempts and repeating each other's calls.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::SqlInbox;
use crate::base::lease;
use crate::base::patience;

const LEASE: Duration = Duration::from_secs(4);
const RENEW_EVERY: Duration = Duration::from_secs(1);

/// Runs `work` to its end, unless another replica has the lease. Cancels `stop` when the lease is lost or the work has ended.
pub(crate) async fn hold_during(
    inbox: &SqlInbox,
    subscriber: &str,
    stop: &CancellationToken,
    work: impl Future<Output = ()>,
) -> sqlx::Result<()> {
    if !hold(inbox, subscriber).await? {
        return Ok(());
    }
    let renew = || async {
        let is_held = hold(inbox, subscriber).await.unwrap_or(false);
        if !is_held {
            stop.cancel();
        }
        is_held
    };
    lease::renew_during(work, RENEW_EVERY, renew).await;
    stop.cancel();
    let resign = sqlx::query!(
        "update mesh.subscriber set owner = null, expires_at = '-infinity' where name = $1 and owner = $2",
        subscriber,
        inbox.context.instance,
    );
    inbox.context.links.bound(resign.execute(&inbox.pool)).await.map(drop)
}

/// Takes or renews the lease. One with more than twice its length left was written before the clock was set back.
async fn hold(inbox: &SqlInbox, subscriber: &str) -> sqlx::Result<bool> {
    let hold = sqlx::query!(
        "insert into mesh.subscriber as s (name, owner, expires_at)
         values ($1, $2, clock_timestamp() + make_interval(secs => $3))
         on conflict (name) do update set owner = $2, expires_at = excluded.expires_at
         where s.owner = $2
            or s.expires_at not between clock_timestamp() and clock_timestamp() + 2 * make_interval(secs => $3)",
        subscriber,
        inbox.context.instance,
        patience::limit(LEASE).as_secs_f64(),
    );
    Ok(inbox.context.links.bound(hold.execute(&inbox.pool)).await?.rows_affected() == 1)
}
