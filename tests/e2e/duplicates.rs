//! Duplicate events, in any order, have no second effect.

use acceptance::checker::Evidence;
use acceptance::shop::{Forged, Service, Shop, Workload};
use anyhow::{Result, ensure};

use crate::in_shared_shop;

/// How many duplicates of each event are stored.
const COPIES: usize = 2;

#[test]
fn duplicate_events_have_no_second_effect() -> Result<()> {
    in_shared_shop(async |shop| {
        let workload = Workload::prepare(shop).await?;
        let placed = workload.place_many(shop, 12, 4).await?;
        shop.end(&placed).await?;
        let before = shop.evidence().await?;
        let absorbed = absorbed(shop).await?;
        let events: Vec<_> = before
            .stream
            .iter()
            .filter(|stored| placed.iter().any(|placed| stored.flow() == Some(placed.order_id)))
            .collect();
        ensure!(events.len() > 3 * placed.len(), "only {} events of {} orders", events.len(), placed.len());
        // In reverse, so that each order's last event is duplicated before its first.
        for stored in events.iter().rev() {
            for _ in 0..COPIES {
                shop.store(&Forged::again(stored), &shop.next_key()).await?;
            }
        }
        let after = shop.evidence().await?;
        ensure!(after.stream.len() == before.stream.len() + COPIES * events.len(), "a duplicate caused a new event");
        ensure_same_tables(&before, &after)?;
        let subscribers_of = |kind: &str| {
            before
                .reactions
                .iter()
                .filter(|reaction| reaction.event_types.iter().any(|subscribed| subscribed == kind))
                .count()
        };
        let repeats: usize = events.iter().map(|stored| COPIES * subscribers_of(stored.kind())).sum();
        let counted = self::absorbed(shop).await? - absorbed;
        ensure!(
            counted == u64::try_from(repeats)?,
            "{repeats} repeats were delivered, {counted} counted as duplicates"
        );
        Ok(())
    })
}

/// Checks that no business table has changed.
fn ensure_same_tables(before: &Evidence, after: &Evidence) -> Result<()> {
    ensure!(before.orders == after.orders, "an order has changed");
    ensure!(before.ledger == after.ledger && before.payments == after.payments, "an account has changed");
    ensure!(before.stock == after.stock && before.reservations == after.reservations, "stock has changed");
    Ok(())
}

/// `inbox_duplicates_total`, summed over all services.
async fn absorbed(shop: &Shop) -> Result<u64> {
    let mut total = 0;
    for service in Service::ALL {
        total += shop.metric(service, "inbox_duplicates_total").await?;
    }
    Ok(total)
}
