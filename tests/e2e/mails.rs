//! Every end of a flow and every refund is one mail, however often its fact comes and whoever dies. Only where a process
//! dies between the mail and the record of it may the same mail be there twice, under one id.

use std::time::Duration;

use acceptance::shop::{Forged, Placed, Service, Shop, Workload};
use anyhow::{Result, bail, ensure};
use serde_json::json;
use uuid::Uuid;

use crate::kills::{KEEP, wait_for_death};
use crate::terminations::replace;
use crate::{run, shop};

/// What a killed process had in hand comes back after it.
const ACK_WAIT: Duration = Duration::from_secs(10);
/// Where a process dies: before the claim, between the claim and the mail, between the record and the acknowledgement, and
/// after that.
const HARMLESS: [&str; 4] =
    ["consume.after_receive", "consume.after_inbox_insert", "consume.after_commit_before_ack", "consume.after_ack"];
/// Between the mail and the record of it.
const SENT: &str = "consume.before_commit";

#[test]
fn each_end_is_one_mail_however_often_its_fact_comes_and_the_service_is_replaced() -> Result<()> {
    run(async {
        let shop = shop("mails").mailing(2).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let mut placed = workload.place_many(&shop, 12, 4).await?;
        let replaced = async {
            for replica in shop.mails()?.replicas() {
                replace(replica).await?;
            }
            Ok(())
        };
        let (more, ()) = tokio::try_join!(workload.place_many(&shop, 24, 4), replaced)?;
        placed.extend(more);
        shop.end(&placed).await?;
        let stream = shop.evidence().await?.stream;
        let taken = shop.mails()?.taken()?.len();
        // Backwards: what ends an order comes before what began it.
        for stored in stream.iter().rev() {
            shop.store(&Forged::again(stored), &shop.next_key()).await?;
        }
        shop.quiet().await?;
        let again = shop.mails()?.taken()?.len();
        ensure!(taken == again, "{taken} mails became {again} when their facts came again");
        shop.finish().await
    })
}

#[test]
fn a_kill_of_the_service_loses_no_mail_and_repeats_only_the_one_that_it_could_not_record() -> Result<()> {
    run(async { tokio::try_join!(struck_around_mails(), struck_after_a_mail()).map(drop) })
}

async fn struck_around_mails() -> Result<()> {
    let shop = shop("mails-killed").mailing(1).ack_wait(ACK_WAIT).start().await?;
    let workload = Workload::prepare(&shop).await?;
    let placed = strike(&shop, &workload).await?;
    shop.end(&placed).await?;
    shop.finish().await
}

async fn struck_after_a_mail() -> Result<()> {
    let shop = shop("mails-sent").mailing(1).ack_wait(ACK_WAIT).start().await?;
    let workload = Workload::prepare(&shop).await?;
    let placed = strike_a_mail(&shop, &workload).await?;
    shop.end(&placed).await?;
    let evidence = shop.evidence().await?;
    let news = ["orders.order_confirmed.v1", "orders.order_cancelled.v1", "payments.refund_issued.v1"];
    let told = evidence.stream.iter().filter(|fact| news.contains(&fact.kind())).count();
    let taken = evidence.mails.unwrap_or_default().len();
    ensure!(taken > told, "{taken} mails for {told} facts: the one that was not recorded came once");
    shop.finish().await
}

#[test]
fn a_kill_between_a_letter_and_the_note_of_it_leaves_one_letter_and_holds_up_nobody_else() -> Result<()> {
    /// An order that nobody placed, confirmed by a fact that does not say which.
    const ORDER: Uuid = Uuid::from_u128(0x0060_0000_0000_7000_8000_0000_0000_0e0e);
    run(async {
        let shop = shop("mails-letter").mailing(1).ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let replica = &shop.mails()?.replicas()[0];
        replica.restart_with([("MESH_FAILPOINT", format!("{KEEP}=1:kill"))]).await?;
        // Nobody with a database hears it.
        shop.poison(&Forged::fact(ORDER, "orders", "order_confirmed", 1, ORDER, "{}"), &[]).await?;
        wait_for_death(replica, KEEP).await?;
        shop.expected().mail_repeats += 1;
        shop.end(&workload.place_each(&shop).await?).await?;
        shop.mailed().await?;
        let letters = shop.mail_letters().await?;
        let [letter] = &letters[..] else { bail!("one letter was to be kept: {letters:?}") };
        let found = ["subscriber", "event_id", "state", "reason"].map(|member| letter[member].clone());
        ensure!(found == [json!("mail-confirmation"), json!(ORDER), json!("parked"), json!("bad_body")], "{letter}");
        shop.finish().await
    })
}

/// Sends orders on their way and has the service die at each point in turn, in one process after the other.
async fn strike(shop: &Shop, workload: &Workload) -> Result<Vec<Placed>> {
    let replica = &shop.mails()?.replicas()[0];
    replica.restart_with(HARMLESS.map(|point| ("MESH_FAILPOINT", format!("{point}=2:kill")))).await?;
    let mut placed = Vec::new();
    for point in HARMLESS {
        placed.extend(workload.place_many(shop, 8, 4).await?);
        wait_for_death(replica, point).await?;
        shop.expected().mail_repeats += 1;
    }
    Ok(placed)
}

/// Has the service die when it has sent a mail and not written that down.
async fn strike_a_mail(shop: &Shop, workload: &Workload) -> Result<Vec<Placed>> {
    let replica = &shop.mails()?.replicas()[0];
    let payments = shop.replica(Service::Payments);
    payments.down().await?;
    let placed = workload.place_many(shop, 8, 4).await?;
    // It knows whose orders they are: whatever comes now is a mail.
    shop.mailed().await?;
    replica.restart_with([("MESH_FAILPOINT", format!("{SENT}=1:kill"))]).await?;
    payments.up();
    wait_for_death(replica, SENT).await?;
    shop.expected().mail_repeats += 1;
    Ok(placed)
}
