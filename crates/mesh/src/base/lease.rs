//! The renewal loop of leases. Their storage, and the consequence of losing one, are up to the holder.

use std::pin::pin;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// Calls `renew` at each `interval`, until it fails or `ended` completes. A renewal in flight is completed first: otherwise it
/// could land after the holder has released the lease.
pub(crate) async fn renew_until<E, F: Future<Output = Result<(), E>>>(
    ended: impl Future<Output = ()>,
    interval: Duration,
    renew: impl Fn() -> F,
) -> Result<(), E> {
    let mut ended = pin!(ended);
    while tokio::time::timeout(interval, &mut ended).await.is_err() {
        renew().await?;
    }
    Ok(())
}

/// Runs `work` to its end, and meanwhile renews a lease for as long as `renew` returns true.
pub(crate) async fn renew_during<T, F: Future<Output = bool>>(
    work: impl Future<Output = T>,
    interval: Duration,
    renew: impl Fn() -> F,
) -> T {
    let ended = CancellationToken::new();
    let working = async {
        let _ends = ended.drop_guard_ref();
        work.await
    };
    let renewing = renew_until(ended.cancelled(), interval, || async { if renew().await { Ok(()) } else { Err(()) } });
    tokio::join!(working, renewing).0
}
