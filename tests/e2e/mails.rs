//! Each confirmation, cancellation and refund causes one mail, despite duplicate events and kills. A mail may be repeated,
//! under the same id, only if a process dies between sending and recording it.

use acceptance::shop::{Forged, Placed, Service, Shop, Workload};
use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use uuid::Uuid;

use crate::rollouts::replace;
use crate::sweep::{DEAD_LETTER, HIT_LIMIT, wait_for_death};
use crate::{ACK_WAIT, run, shop};

/// The fail-points before the claim, between the claim and the mail, between the record and the acknowledgement, and after the
/// acknowledgement.
const HARMLESS: [&str; 4] =
    ["consume.after_receive", "consume.after_inbox_insert", "consume.after_commit_before_ack", "consume.after_ack"];
/// The fail-point between sending a mail and recording it.
const SENT: &str = "consume.before_commit";

#[test]
fn each_outcome_is_mailed_once_despite_duplicates_and_restarts() -> Result<()> {
    run(async {
        let shop = shop("mails").mailing(2).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let mut placed = workload.place_each(&shop).await?;
        let replaced = async {
            for replica in shop.mails()?.replicas() {
                replace(replica).await?;
            }
            Ok(())
        };
        let (more, ()) = tokio::try_join!(workload.place_many(&shop, 12, 2), replaced)?;
        placed.extend(more);
        shop.end(&placed).await?;
        let stream = shop.evidence().await?.stream;
        let taken = shop.mails()?.taken()?.len();
        // In reverse, so that each order's last event arrives before its first.
        for stored in stream.iter().rev() {
            shop.store(&Forged::again(stored), &shop.next_key()).await?;
        }
        shop.quiet().await?;
        let again = shop.mails()?.taken()?.len();
        ensure!(taken == again, "{taken} mails became {again} when their events were duplicated");
        shop.finish().await
    })
}

#[test]
fn a_kill_loses_no_mail_and_repeats_only_the_unrecorded_one() -> Result<()> {
    run(async { tokio::try_join!(killed_around_mails(), killed_after_a_mail()).map(drop) })
}

async fn killed_around_mails() -> Result<()> {
    let shop = shop("mails-killed").mailing(1).ack_wait(ACK_WAIT).start().await?;
    let workload = Workload::prepare(&shop).await?;
    let placed = kill_at_each_point(&shop, &workload).await?;
    shop.end(&placed).await?;
    shop.finish().await
}

async fn killed_after_a_mail() -> Result<()> {
    let shop = shop("mails-sent").mailing(1).ack_wait(ACK_WAIT).start().await?;
    let workload = Workload::prepare(&shop).await?;
    let placed = kill_before_recording(&shop, &workload).await?;
    shop.end(&placed).await?;
    let evidence = shop.evidence().await?;
    let news = ["orders.order_confirmed.v1", "orders.order_cancelled.v1", "payments.refund_issued.v1"];
    let mailed_events = evidence.stream.iter().filter(|event| news.contains(&event.kind())).count();
    let taken = evidence.mails.unwrap_or_default().len();
    ensure!(taken > mailed_events, "{taken} mails for {mailed_events} events: the unrecorded mail was not repeated");
    shop.check().await?;
    kill_while_dead_lettering(&shop, &workload).await.context("a kill while dead-lettering")?;
    shop.finish().await
}

/// Checks that the kill leaves one dead letter, and blocks nothing.
async fn kill_while_dead_lettering(shop: &Shop, workload: &Workload) -> Result<()> {
    /// An order that was never placed. The body of its confirmation lacks the order id.
    const ORDER: Uuid = Uuid::from_u128(0x0060_0000_0000_7000_8000_0000_0000_0e0e);
    let replica = &shop.mails()?.replicas()[0];
    replica.restart_with([("MESH_FAILPOINT", format!("{DEAD_LETTER}=1:kill"))]).await?;
    // No service with a database subscribes to this event.
    shop.poison(&Forged::event(ORDER, "orders", "order_confirmed", 1, ORDER, "{}"), &[]).await?;
    wait_for_death(replica, DEAD_LETTER).await?;
    shop.expected().mail_repeats += 1;
    shop.end(&workload.place_each(shop).await?).await?;
    shop.mailed().await?;
    let letters = shop.mail_letters().await?;
    let [letter] = &letters[..] else { bail!("expected one dead letter: {letters:?}") };
    let found = ["subscriber", "event_id", "state", "reason"].map(|member| letter[member].clone());
    ensure!(found == [json!("mail-confirmation"), json!(ORDER), json!("parked"), json!("bad_body")], "{letter}");
    Ok(())
}

/// Places orders and kills the service at each point in turn, one process per point.
async fn kill_at_each_point(shop: &Shop, workload: &Workload) -> Result<Vec<Placed>> {
    let replica = &shop.mails()?.replicas()[0];
    replica.restart_with(HARMLESS.map(|point| ("MESH_FAILPOINT", format!("{point}=2:kill")))).await?;
    let mut placed = Vec::new();
    for point in HARMLESS {
        placed.extend(workload.place_each(shop).await?);
        wait_for_death(replica, point).await?;
        shop.expected().mail_repeats += 1;
    }
    Ok(placed)
}

/// Kills the service after it has sent a mail and before it has recorded that.
async fn kill_before_recording(shop: &Shop, workload: &Workload) -> Result<Vec<Placed>> {
    let replica = &shop.mails()?.replicas()[0];
    let payments = shop.replica(Service::Payments);
    payments.down().await?;
    let placed = workload.place_each(shop).await?;
    // The consumer also looks idle while the orders' events are still in the outbox.
    shop.servers().until_none(Service::Orders, "unsent events", "select count(*) from mesh.outbox", HIT_LIMIT).await?;
    // The service now knows every order's customer, so each further delivery sends a mail.
    shop.mailed().await?;
    replica.restart_with([("MESH_FAILPOINT", format!("{SENT}=1:kill"))]).await?;
    payments.up();
    wait_for_death(replica, SENT).await?;
    shop.expected().mail_repeats += 1;
    Ok(placed)
}
