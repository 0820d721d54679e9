//! A SIGKILL during a redrive leaves the dead letter in place, and its effect happens once.

use acceptance::shop::{Forged, Service, Shop, Workload};
use anyhow::{Result, ensure};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::sweep::{HIT_LIMIT, REDRIVE, wait_for_death};
use crate::{ACK_WAIT, run, shop};

/// An order that was never placed. Its cancellation has an unreadable reason.
const ORDER: Uuid = Uuid::from_u128(0x0060_0000_0000_7000_8000_0000_0000_0d0d);
const DEAD_LETTERS: &str = "select count(*) from mesh.dead_letter";
const MARKED: &str = "select count(*) from mesh.inbox where no_effect = 'dead_letter'";

#[test]
fn a_kill_during_a_redrive_keeps_the_dead_letter_and_has_one_effect() -> Result<()> {
    run(async {
        let shop = shop("redrive").ack_wait(ACK_WAIT).expiring_leases().start().await?;
        let workload = Workload::prepare(&shop).await?;
        let placed = workload.place_each(&shop).await?;
        let body = |reason: Value| json!({ "order_id": ORDER, "reason": reason }).to_string();
        let forged = Forged::event(ORDER, "orders", "order_cancelled", 1, ORDER, &body(json!(7)));
        // Only inventory's dead letter remains at the end; the one in payments is redriven below.
        shop.poison(&forged, &[("inventory", "release-stock", "bad_body")]).await?;
        until(&shop, DEAD_LETTERS, 1).await?;
        // Repair the body, to simulate a later build that can read it.
        let repair = format!("update mesh.dead_letter set payload = convert_to('{}', 'UTF8')", body(json!("customer")));
        shop.servers().execute(Service::Payments, repair).await?;

        let payments = shop.replica(Service::Payments);
        payments.restart_with([("MESH_FAILPOINT", format!("{REDRIVE}=1:kill"))]).await?;
        redrive(&shop).await?;
        wait_for_death(payments, REDRIVE).await?;
        ensure!(count(&shop, DEAD_LETTERS).await? == 1 && count(&shop, MARKED).await? == 1, "the dead letter is gone");

        until(&shop, "select count(*) from mesh.operation_item where outcome = 'failed'", 1).await?;
        redrive(&shop).await?;
        until(&shop, "select count(*) from mesh.operation_item where outcome = 'redriven'", 1).await?;
        ensure!(
            count(&shop, DEAD_LETTERS).await? == 0 && count(&shop, MARKED).await? == 0,
            "the dead letter is still there"
        );
        shop.end(&placed).await?;
        shop.finish().await
    })
}

/// Redrives all dead letters of payments.
async fn redrive(shop: &Shop) -> Result<Uuid> {
    let preview = shop.preview(Service::Payments, "redrive", &json!({})).await?;
    shop.carry_out(Service::Payments, &preview).await
}

async fn count(shop: &Shop, sql: &'static str) -> Result<i64> {
    shop.servers().count(Service::Payments, sql).await
}

async fn until(shop: &Shop, sql: &'static str, expected: i64) -> Result<()> {
    let counted = wait::until(sql, HIT_LIMIT, || async {
        match count(shop, sql).await {
            Ok(count) if count == expected => Ok(()),
            other => Err(format!("{other:?} instead of {expected}")),
        }
    });
    Ok(counted.await?)
}
