//! The SQL for the `stock` table, which holds the level of each SKU.

use events::Sku;
use sqlx::PgExecutor;

use super::changed;
use crate::domain::{Demand, Level, Stock};

/// A row of `stock`.
#[derive(Debug)]
struct StockRow {
    sku: String,
    on_hand: i64,
    reserved: i64,
    version: i64,
}

impl StockRow {
    fn into_stock(self) -> sqlx::Result<Stock> {
        let Self { sku, on_hand, reserved, version } = self;
        let sku = Sku::try_from(sku).map_err(|error| sqlx::Error::Decode(Box::new(error)))?;
        Ok(Stock { sku, on_hand, reserved, version })
    }
}

/// Reads the stock of one SKU.
///
/// # Errors
/// When the statement fails or the row has an invalid SKU.
pub async fn find(connection: impl PgExecutor<'_>, sku: &Sku) -> sqlx::Result<Option<Stock>> {
    let row =
        sqlx::query_as!(StockRow, "select sku, on_hand, reserved, version from stock where sku = $1", sku.as_str())
            .fetch_optional(connection)
            .await?;
    row.map(StockRow::into_stock).transpose()
}

/// Reads the stock of one SKU and locks its row until the transaction ends.
///
/// # Errors
/// Those of [`find`].
pub async fn lock(connection: impl PgExecutor<'_>, sku: &Sku) -> sqlx::Result<Option<Stock>> {
    let row = sqlx::query_as!(
        StockRow,
        "select sku, on_hand, reserved, version from stock where sku = $1 for update",
        sku.as_str()
    )
    .fetch_optional(connection)
    .await?;
    row.map(StockRow::into_stock).transpose()
}

/// Reads and locks the stock of every known SKU in the demand. Locks are taken in SKU order, so two orders with the same SKUs
/// queue up and cannot deadlock. Transactions that each handle several orders can still block each other; one of them then soon
/// stops waiting, keeps its finished work and leaves the rest for later.
///
/// # Errors
/// Those of [`find`].
pub async fn lock_demanded(connection: impl PgExecutor<'_>, demand: &Demand) -> sqlx::Result<Vec<Stock>> {
    // Statements over short arrays are planned at every call, which costs more than running them.
    if let [line] = demand.lines() {
        return Ok(lock(connection, &line.sku).await?.into_iter().collect());
    }
    let (skus, _) = columns(demand);
    let rows = sqlx::query_as!(
        StockRow,
        r#"
        select sku, on_hand, reserved, version
        from stock
        where sku = any($1::text[])
        order by sku
        for update
        "#,
        &skus as &[&str],
    )
    .fetch_all(connection)
    .await?;
    rows.into_iter().map(StockRow::into_stock).collect()
}

/// Reserves every line. The caller holds the locks of [`lock_demanded`].
///
/// # Errors
/// When the statement fails; a constraint rejects reserving more than is on hand. [`sqlx::Error::RowNotFound`] when a SKU is
/// unknown.
pub async fn reserve(connection: impl PgExecutor<'_>, demand: &Demand) -> sqlx::Result<()> {
    if let [line] = demand.lines() {
        let reserve = sqlx::query!(
            "update stock set reserved = reserved + $2, version = version + 1, updated_at = now() where sku = $1",
            line.sku.as_str(),
            i64::from(line.quantity),
        );
        return changed(reserve.execute(connection).await?.rows_affected(), 1);
    }
    let (skus, quantities) = columns(demand);
    let done = sqlx::query!(
        r#"
        update stock s
        set reserved = s.reserved + d.quantity, version = s.version + 1, updated_at = now()
        from unnest($1::text[], $2::bigint[]) as d (sku, quantity)
        where s.sku = d.sku
        "#,
        &skus as &[&str],
        &quantities,
    )
    .execute(connection)
    .await?;
    changed(done.rows_affected(), skus.len())
}

/// Releases every line. The caller holds the locks of [`lock_demanded`].
///
/// # Errors
/// When the statement fails; a constraint rejects releasing more than is reserved. [`sqlx::Error::RowNotFound`] when a SKU is
/// unknown.
pub async fn release(connection: impl PgExecutor<'_>, demand: &Demand) -> sqlx::Result<()> {
    let (skus, quantities) = columns(demand);
    let done = sqlx::query!(
        r#"
        update stock s
        set reserved = s.reserved - d.quantity, version = s.version + 1, updated_at = now()
        from unnest($1::text[], $2::bigint[]) as d (sku, quantity)
        where s.sku = d.sku
        "#,
        &skus as &[&str],
        &quantities,
    )
    .execute(connection)
    .await?;
    changed(done.rows_affected(), skus.len())
}

/// Stores the stock of a SKU after its first count.
///
/// # Errors
/// A unique violation when a concurrent request inserted the same SKU. Also when the statement fails.
pub async fn insert(connection: impl PgExecutor<'_>, stock: &Stock) -> sqlx::Result<()> {
    sqlx::query!(
        "insert into stock (sku, on_hand, reserved, version) values ($1, $2, $3, $4)",
        stock.sku.as_str(),
        stock.on_hand,
        stock.reserved,
        stock.version,
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// Stores a new count of stock that this transaction has locked.
///
/// # Errors
/// When the statement fails; [`sqlx::Error::RowNotFound`] when `stock` is not the next version.
pub async fn update(connection: impl PgExecutor<'_>, stock: &Stock) -> sqlx::Result<()> {
    let done = sqlx::query!(
        "update stock set on_hand = $2, version = $3, updated_at = now() where sku = $1 and version + 1 = $3",
        stock.sku.as_str(),
        stock.on_hand,
        stock.version,
    )
    .execute(connection)
    .await?;
    changed(done.rows_affected(), 1)
}

/// Overwrites the stock of a SKU, for a replay.
pub(crate) async fn overwrite(connection: impl PgExecutor<'_>, level: &Level) -> sqlx::Result<()> {
    sqlx::query!(
        r#"
        insert into stock (sku, on_hand, reserved) values ($1, $2, $3)
        on conflict (sku) do update set on_hand = excluded.on_hand, reserved = excluded.reserved
        "#,
        level.sku.as_str(),
        level.on_hand,
        level.reserved,
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// At most `limit` SKUs after `after`, in SKU order.
///
/// # Errors
/// Those of [`find`].
pub async fn list(connection: impl PgExecutor<'_>, after: &str, limit: i64) -> sqlx::Result<Vec<Stock>> {
    let rows = sqlx::query_as!(
        StockRow,
        "select sku, on_hand, reserved, version from stock where sku > $1 order by sku limit $2",
        after,
        limit,
    )
    .fetch_all(connection)
    .await?;
    rows.into_iter().map(StockRow::into_stock).collect()
}

/// The demand as one array per column.
fn columns(demand: &Demand) -> (Vec<&str>, Vec<i64>) {
    demand.lines().iter().map(|line| (line.sku.as_str(), i64::from(line.quantity))).unzip()
}

#[cfg(test)]
mod tests;
