//! Seed data for the shop: two customers and two products, enough for every way in which an order can end.

use client::target::Target;
use uuid::Uuid;

use crate::commands::shop::http::Shop;

/// A customer who can pay.
pub const RICH: Uuid = Uuid::from_u128(0x1111_1111_1111_4111_8111_1111_1111_1111);
/// A customer who cannot.
pub const POOR: Uuid = Uuid::from_u128(0x2222_2222_2222_4222_8222_2222_2222_2222);
/// A product in stock.
pub const PLENTY: &str = "mug";
/// A product that is out of stock.
pub const SOLD_OUT: &str = "poster";
/// The currency of everything here.
pub const CURRENCY: &str = "EUR";
/// Digits of its minor unit.
pub const SCALE: u32 = 2;

/// The opening balances, in minor units.
const RICH_BALANCE: i64 = 100_000_000;
const POOR_BALANCE: i64 = 500;
/// The initial stock, in units.
const PLENTY_ON_HAND: i64 = 1_000_000;

/// Creates what is missing and leaves existing data alone, so that a persistent mesh can be restarted.
///
/// # Errors
/// When a service refuses a request.
pub async fn fill(shop: &Shop) -> anyhow::Result<()> {
    fill_accounts(shop).await?;
    fill_stock(shop).await
}

/// Like `fill`, but only for the shop services that the mesh runs.
pub async fn fill_running(target: Target) -> anyhow::Result<()> {
    let runs = |service| target.http_url(service).is_ok();
    let shop = Shop::of(target.clone())?;
    if runs("payments") {
        fill_accounts(&shop).await?;
    }
    if runs("inventory") {
        fill_stock(&shop).await?;
    }
    Ok(())
}

async fn fill_accounts(shop: &Shop) -> anyhow::Result<()> {
    for (customer, balance) in [(RICH, RICH_BALANCE), (POOR, POOR_BALANCE)] {
        if shop.account(customer).await?.is_none() {
            shop.open_account(customer, CURRENCY, &format!("demo-data-open-{customer}")).await?;
            shop.deposit(customer, balance, &format!("demo-data-deposit-{customer}")).await?;
        }
    }
    Ok(())
}

async fn fill_stock(shop: &Shop) -> anyhow::Result<()> {
    for (sku, on_hand) in [(PLENTY, PLENTY_ON_HAND), (SOLD_OUT, 0)] {
        if shop.stock(sku).await?.is_none() {
            shop.set_stock(sku, on_hand, &format!("demo-data-stock-{sku}")).await?;
        }
    }
    Ok(())
}
