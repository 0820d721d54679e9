//! Checks accounts and stock periodically during a run.

use acceptance::checker::Check;
use acceptance::shop::Shop;

use super::run::hold;
use crate::invariants;

/// The pause between two checks.
const PAUSE_MILLIS: u64 = 1_000;

/// Checks periodically until `until` completes. Returns its output and the result of the checks.
pub(super) async fn watched<T>(shop: &Shop, until: impl Future<Output = T>) -> (T, Check) {
    let mut books = Check::new("books");
    let looks = async {
        loop {
            invariants::books(&mut books, shop).await;
            hold(PAUSE_MILLIS).await;
        }
    };
    let over = tokio::select! {
        over = until => over,
        never = looks => never,
    };
    (over, books)
}
