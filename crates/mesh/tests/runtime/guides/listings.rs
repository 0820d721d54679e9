//! The code of `docs/guides/teams.md`: a service lists its orders for a subscriber that has missed their events.

use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use uuid::Uuid;

/// A page of orders is listed.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "shop", key = id, entry, end)]
struct PageListed {
    /// The page.
    id: Uuid,
}

/// The current state of an order.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "shop", key = id, after_end)]
struct Listed {
    /// The order.
    id: Uuid,
    /// The price.
    euros: i32,
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Page {
    after: Option<Uuid>,
}

#[operation("list-orders", publishes![PageListed, Listed])]
async fn list_orders(tx: &mut Tx, body: Page) -> Result<Reply, Problem> {
    let page = PageListed { id: tx.derive_id("page") };
    tx.continue_flow_of(&page.id.to_string())?;
    tx.publish(&page)?;
    let query = sqlx::query_as("select id, euros from orders where id > $1 order by id limit 100 for share");
    let rows: Vec<(Uuid, i32)> = query.bind(body.after.unwrap_or_default()).fetch_all(&mut *tx).await?;
    for &(id, euros) in &rows {
        tx.publish(&Listed { id, euros })?;
    }
    Ok(Reply::ok(&Page { after: rows.last().map(|(id, _)| *id) }))
}

const ORDERS: &str = "create table orders as select gen_random_uuid() as id, euros from generate_series(1, 101) euros";

#[tokio::test]
async fn each_order_is_listed_once_in_the_flow_of_its_page() -> anyhow::Result<()> {
    let service = Service::new("shop", "test", sqlx::migrate::Migrator::DEFAULT).post("/listings", ListOrders);
    let (_database, mut bed) = TestBed::start(service).await?;
    sqlx::raw_sql(ORDERS).execute(bed.pool()).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/listings", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, bed.router()?).into_future());

    let mut page = Page { after: None };
    for has_rows in [true, true, false] {
        page = reqwest::Client::new().post(&url).json(&page).send().await?.error_for_status()?.json().await?;
        assert_eq!(page.after.is_some(), has_rows);
    }

    let pages = bed.published::<PageListed>().await?;
    let listed = bed.published::<Listed>().await?;
    let in_flow = |page: Uuid| listed.iter().filter(|(metadata, _)| metadata.correlation_id == page).count();
    assert_eq!(Vec::from_iter(pages.iter().map(|(_, page)| in_flow(page.id))), [100, 1, 0]);
    let mut prices = Vec::from_iter(listed.iter().map(|(_, order)| order.euros));
    prices.sort_unstable();
    assert_eq!(prices, Vec::from_iter(1..=101));
    Ok(())
}
