//! The tables that all systems share.

use sqlx::{Connection, PgConnection};
use uuid::Uuid;

use super::databases::{BUSINESS, Databases};
use crate::orders::{PLENTY, Workload};

/// For the databases of [`BUSINESS`].
const SCHEMAS: [&str; 3] = [
    include_str!("../../lean/migrations/orders/0001_orders.sql"),
    include_str!("../../lean/migrations/payments/0001_payments.sql"),
    include_str!("../../lean/migrations/inventory/0001_inventory.sql"),
];

pub(super) async fn create(databases: &Databases) -> sqlx::Result<()> {
    for (name, schema) in BUSINESS.into_iter().zip(SCHEMAS) {
        sqlx::raw_sql(schema).execute(&mut PgConnection::connect(&databases.url(name)).await?).await?;
    }
    Ok(())
}

/// Opens the accounts and fills the stock.
pub(super) async fn seed(databases: &Databases, workload: Workload) -> sqlx::Result<()> {
    let customers: Vec<Uuid> = (0..workload.customers).map(|number| workload.customer(number)).collect();
    let accounts = sqlx::query("insert into account (customer_id, balance) select unnest($1::uuid[]), $2");
    accounts.bind(customers).bind(PLENTY).execute(&mut databases.connect("payments").await?).await?;
    let skus: Vec<String> = (0..workload.goods).map(|number| workload.sku(number)).collect();
    let stock = sqlx::query("insert into stock (sku, on_hand) select unnest($1::text[]), $2");
    stock.bind(skus).bind(PLENTY).execute(&mut databases.connect("inventory").await?).await?;
    Ok(())
}
