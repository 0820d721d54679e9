//! Exports and imports the state that a replay needs: the stock of an order's SKUs at the time of its reservation.

use anyhow::ensure;
use events::{InventoryFailed, InventoryReserved, OrderCreated};
use mesh::{Replay, StoredEvent};
use sqlx::PgConnection;

use crate::domain::Level;
use crate::store::{reservations, stock};

pub(crate) struct Levels;

impl Replay for Levels {
    /// A SKU that is not listed was unknown at that time.
    type State = Vec<Level>;

    async fn export(&self, db: &mut PgConnection, flow: &[StoredEvent]) -> anyhow::Result<Option<Vec<Level>>> {
        let Some(OrderCreated { order_id, lines, .. }) = flow.iter().find_map(StoredEvent::decode) else {
            return Ok(None);
        };
        if let Some(seen) = reservations::stock_seen(&mut *db, order_id).await? {
            return Ok(Some(seen));
        }
        ensure!(!flow.iter().any(is_decided_by_the_stock), "an earlier release did not record the stock");
        // No handler has read the stock for this order yet, so export the current levels, which it would read next.
        let mut levels = Vec::new();
        for line in &lines {
            levels.extend(stock::find(&mut *db, &line.sku).await?.as_ref().map(Level::from));
        }
        Ok(Some(levels))
    }

    async fn import(&self, db: &mut PgConnection, levels: Vec<Level>) -> anyhow::Result<()> {
        for level in &levels {
            stock::overwrite(&mut *db, level).await?;
        }
        Ok(())
    }
}

fn is_decided_by_the_stock(event: &StoredEvent) -> bool {
    event.decode::<InventoryReserved>().is_some()
        || event.decode::<InventoryFailed>().is_some_and(|failed| !failed.shortages.is_empty())
}
