//! Reads from the inboxes in which order each service committed its deliveries.

use std::collections::BTreeMap;

use acceptance::shop::{Service, Shop};
use anyhow::Result;
use sqlx::{Connection, PgConnection};
use uuid::Uuid;

/// A transaction that begins after another has committed gets a higher id, whatever the clocks say.
const TRANSACTIONS: &str = "
    select event_id, min(xmin::text::bigint), max(xmin::text::bigint) from mesh.inbox group by event_id";

/// For each event that a service has settled: the first and the last transaction in which a subscriber did so.
pub(crate) type Commits = BTreeMap<Uuid, (i64, i64)>;

pub(super) async fn of_each_service(shop: &Shop) -> Result<Vec<(Service, Commits)>> {
    let mut all = Vec::new();
    for service in Service::ALL {
        let mut database = PgConnection::connect(&shop.servers().superuser_url(service)).await?;
        let rows: Vec<(Uuid, i64, i64)> = sqlx::query_as(TRANSACTIONS).fetch_all(&mut database).await?;
        all.push((service, rows.into_iter().map(|(event, first, last)| (event, (first, last))).collect()));
        database.close().await?;
    }
    Ok(all)
}
