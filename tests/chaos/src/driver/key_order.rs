//! Confirms that the services with a database have the setting `mesh.key_order`.

use std::time::Duration;

use acceptance::shop::{Service, Shop};
use anyhow::Result;

/// How long each wait may take, with other shops on the same two cores.
const LIMIT: Duration = Duration::from_secs(120);
const NOT_IN_FORCE: &str = "select count(*) where not exists (select from mesh.subscriber where keeps_key_order)";

/// Waits until each service enforces the setting. A run without it would pass, and prove nothing.
pub(super) async fn until_in_force(shop: &Shop) -> Result<()> {
    for service in Service::ALL {
        shop.servers().until_none(service, "time without mesh.key_order", NOT_IN_FORCE, LIMIT).await?;
    }
    Ok(())
}
