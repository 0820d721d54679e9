//! Leases a subscriber's background work to one replica. Claims decide what is done; the lease only keeps replicas from counting
//! each other's attempts and repeating each other's calls.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::SqlInbox;

const RENEW_EVERY: Duration = Duration::from_secs(1);

/// A lease with more than twice its length left was written before the clock was set back.
const HOLD: &str = "
    insert into mesh.subscriber as s (name, owner, expires_at) values ($1, $2, clock_timestamp() + interval '4 s')
    on conflict (name) do update set owner = $2, expires_at = excluded.expires_at
    where s.owner = $2 or s.expires_at not between clock_timestamp() and clock_timestamp() + interval '8 s'";

const RESIGN: &str = "update mesh.subscriber set owner = null, expires_at = '-infinity' where name = $1 and owner = $2";

/// Runs `work` to its end, unless another replica has the lease. Cancels `stop` when the lease is lost or the work has ended.
pub(crate) async fn hold_during(
    inbox: &SqlInbox,
    subscriber: &str,
    stop: &CancellationToken,
    work: impl Future<Output = ()>,
) -> sqlx::Result<()> {
    if !write(inbox, HOLD, subscriber).await? {
        return Ok(());
    }
    let ended = CancellationToken::new();
    let working = async {
        work.await;
        ended.cancel();
    };
    let renewing = async {
        while ended.run_until_cancelled(tokio::time::sleep(RENEW_EVERY)).await.is_some() {
            if !write(inbox, HOLD, subscriber).await.unwrap_or(false) {
                break;
            }
        }
        stop.cancel();
    };
    tokio::join!(working, renewing);
    write(inbox, RESIGN, subscriber).await.map(drop)
}

async fn write(inbox: &SqlInbox, statement: &'static str, subscriber: &str) -> sqlx::Result<bool> {
    let write = sqlx::query(statement).bind(subscriber).bind(inbox.context.instance).execute(&inbox.pool);
    Ok(inbox.context.links.bound(write).await?.rows_affected() == 1)
}
