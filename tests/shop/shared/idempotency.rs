//! A request with an `Idempotency-Key` takes effect once, although its process crashes.

use acceptance::shop::{End, Method, Request, Service, Shop, order_request};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use uuid::Uuid;

use super::in_shared_shop;

const REPLAYED: &str = "idempotency-replayed";

async fn orders_of(shop: &Shop, customer: Uuid) -> Result<Vec<Value>> {
    let list = Request::new(Service::Orders, Method::GET, format!("/orders?customer_id={customer}"));
    let page = shop.settle(&list).await?.success()?;
    Ok(page["items"].as_array().cloned().unwrap_or_default())
}

/// A process that dies after the commit has done the work; one that dies before it has not. Either way the client retries, and
/// ends up with one order.
#[test]
fn a_crash_around_the_commit_leaves_one_order_for_one_key() -> Result<()> {
    in_shared_shop(async |shop| {
        for (point, replayed) in [("api.before_commit", None), ("api.after_commit_before_reply", Some("true"))] {
            let customer = shop.customer("EUR", 10_000).await?;
            let mug = shop.stocked(100).await?;
            let orders = shop.replica(Service::Orders);
            orders.restart_with([("MESH_FAILPOINT", format!("{point}=1:kill"))]).await?;
            let request = order_request(customer, "EUR", &[(&mug, 1, 1_999)]).key(shop.next_key());
            ensure!(shop.send(&request).await.is_err(), "{point}: the process should have died");
            let reply = shop.settle(&request).await?;
            ensure!(orders.ended().last().is_some_and(|end| end.by_failpoint(point)), "{point} was not hit");
            ensure!(reply.header(REPLAYED) == replayed, "{point}: {:?}", reply.headers);
            let order = shop.accepted(&reply).context(point)?;
            ensure!(orders_of(shop, customer).await?.len() == 1, "{point}");
            shop.ends(order, End::Confirmed).await?;
            ensure!(shop.balance(customer).await? == 10_000 - 1_999, "{point}");
        }
        Ok(())
    })
}
