//! The waits of a run in which the services with a database have the setting `mesh.key_order`.

use std::time::Duration;

use acceptance::shop::{Service, Shop};
use anyhow::Result;

/// How long each wait may take, with other shops on the same two cores.
const LIMIT: Duration = Duration::from_secs(120);
const NOT_IN_FORCE: &str = "select count(*) where not exists (select from mesh.subscriber where keeps_key_order)";
/// Counts the parked deliveries that go on without an operator.
const PARKED: &str = "
    select count(*) from mesh.dead_letter parked
    where state = 'parked' and reason in ('behind', 'retrying')
      and not exists (select from mesh.dead_letter
                      where partition_key = parked.partition_key and state <> 'discarded' and reason not in ('behind', 'retrying'))";

/// Waits until each service enforces the setting. A run without it would pass, and prove nothing.
pub(super) async fn until_in_force(shop: &Shop) -> Result<()> {
    until_none(shop, "time without mesh.key_order", NOT_IN_FORCE).await
}

/// Waits until the shop is idle, and still has the setting. A delivery that waits for another subscriber's is acknowledged, so
/// its consumer does not show it.
pub(super) async fn until_quiet(shop: &Shop) -> Result<()> {
    shop.quiet().await?;
    until_none(shop, "parked deliveries", PARKED).await?;
    shop.quiet().await?;
    until_in_force(shop).await
}

async fn until_none(shop: &Shop, what: &str, sql: &'static str) -> Result<()> {
    for service in Service::ALL {
        shop.servers().until_none(service, what, sql, LIMIT).await?;
    }
    Ok(())
}
