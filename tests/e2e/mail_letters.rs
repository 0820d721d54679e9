//! Mails that the mail server refuses become dead letters of a service without a database. An operator lists and redrives them
//! with the same `meshctl` commands as for any other service.

use std::collections::BTreeSet;

use acceptance::checker::Mail;
use acceptance::shop::{Shop, Workload};
use anyhow::{Context, Result, ensure};
use meshctl::outcome::Outcome;

use crate::{run, shop};

/// A permanent SMTP error, so that the service does not retry.
const REFUSED: &str = "550 no such mailbox";

/// Runs `meshctl` as the shop's operator.
pub(crate) async fn meshctl(shop: &Shop, arguments: &[&str]) -> Result<Outcome> {
    acceptance::shop::meshctl(shop.nats(), arguments).await
}

fn ids(mails: &[Mail]) -> BTreeSet<&str> {
    mails.iter().map(|mail| mail.message_id.as_str()).collect()
}

#[test]
fn a_redrive_sends_each_refused_mail_once() -> Result<()> {
    run(async {
        let shop = shop("mail-letters").mailing(2).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let mut placed = workload.place_each(&shop).await?;
        shop.end(&placed).await?;
        shop.quiet().await?;
        let sent = shop.mails()?.taken()?.len();
        shop.mails()?.refuse(Some(REFUSED))?;
        placed.extend(workload.place_many(&shop, 8, 4).await?);
        shop.end(&placed).await?;
        shop.quiet().await?;
        let letters = shop.mail_letters().await?.len();
        ensure!(letters >= 8, "{letters} dead letters for 8 orders");
        ensure!(shop.mails()?.taken()?.len() == sent, "the server accepted mails that it should have refused");
        ensure!(meshctl(&shop, &["dead", "list", "--service", "notifications"]).await? == Outcome::No);
        // Nothing is fixed yet, so each dead letter fails again and stays.
        let redrive = ["dead", "redrive", "--service", "notifications", "--yes", "--because", "the server is fixed"];
        ensure!(meshctl(&shop, &redrive).await? == Outcome::No);
        ensure!(shop.mail_letters().await?.len() == letters && shop.mails()?.taken()?.len() == sent);

        shop.mails()?.refuse(None)?;
        ensure!(meshctl(&shop, &redrive).await? == Outcome::Yes);
        ensure!(shop.mail_letters().await?.is_empty());
        ensure!(meshctl(&shop, &["dead", "list", "--service", "notifications"]).await? == Outcome::Yes);
        ensure!(meshctl(&shop, &["dead", "operations", "notifications"]).await? == Outcome::Yes);
        let taken = shop.mails()?.taken()?;
        ensure!(
            taken.len() > sent && ids(&taken).len() == taken.len(),
            "{} mails of {}",
            taken.len(),
            ids(&taken).len()
        );
        // A second redrive has nothing to do.
        ensure!(meshctl(&shop, &redrive).await? == Outcome::Yes);
        ensure!(shop.mails()?.taken()?.len() == taken.len());
        discard_and_redrive(&shop, &workload)
            .await
            .context("discarded mails are not sent but can still be redriven")?;
        shop.finish().await
    })
}

async fn discard_and_redrive(shop: &Shop, workload: &Workload) -> Result<()> {
    let sent = shop.mails()?.taken()?.len();
    shop.mails()?.refuse(Some(REFUSED))?;
    shop.end(&workload.place_many(shop, 2, 2).await?).await?;
    shop.quiet().await?;
    let letters = shop.mail_letters().await?;
    let discard = ["dead", "discard", "--service", "notifications", "--yes", "--because", "test orders"];
    ensure!(meshctl(shop, &discard).await? == Outcome::Yes);
    ensure!(shop.mail_letters().await?.is_empty());
    shop.mails()?.refuse(None)?;
    ensure!(shop.mails()?.taken()?.len() == sent, "a discarded mail was sent");
    // Discarded dead letters are not lost: selected by state, they can still be redriven, so that every event has its mail.
    let mut redrive = vec!["dead", "redrive", "--service", "notifications", "--state", "discarded", "--yes"];
    redrive.extend(["--because", "they want them after all"]);
    ensure!(meshctl(shop, &redrive).await? == Outcome::Yes);
    ensure!(shop.mails()?.taken()?.len() >= sent + letters.len());
    Ok(())
}
