//! Takes a shop on a library through its load and its faults, and checks it.

use acceptance::checker::Report;
use anyhow::{Context, Result};

use super::run::{Run, Seen};
use super::{load, tally};
use crate::invariants;
use crate::library::order::Order;
use crate::library::{checks, evidence};
use crate::outcome::Verdict;

/// This many orders are sent at once, so that batches form at a rate that two cores can bear.
const BURST: u32 = 24;

impl Run<'_> {
    pub(super) async fn through_library(&self) -> Result<Seen> {
        let load = load::in_bursts(self, BURST, |number, dice| Order::random(number, dice).place(self.shop));
        let (placed, healed) = tokio::join!(load, self.faults());
        healed?;
        let placed = match placed {
            Ok(placed) => placed,
            Err(error) => return Ok(self.given_up(&error)),
        };
        let mut seen = self.recovery().await;
        let stream = self.shop.stream().await?;
        let evidence = evidence::collect(self.shop, &stream).await.context("collect the evidence")?;
        let mut report = Report::new(checks::all(&placed, &evidence));
        if let Verdict::NotQuiet(why) = &mut seen.verdict {
            *why += &format!("\n{report}");
            return Ok(seen);
        }
        report.extend(vec![
            invariants::answers(&self.shop.answers(), false),
            invariants::processes(self.shop.all_replicas().count(), &seen.tally.crashes, false),
        ]);
        report.extend(self.findings().checks.clone());
        let batches = checks::batches(&evidence);
        if !report.is_clean() {
            seen.verdict = Verdict::Broken(report.to_string());
        } else if !batches.is_clean() {
            seen.verdict = Verdict::NotStruck("no deliveries shared a transaction".to_owned());
        }
        report.extend(vec![batches]);
        seen.looked = invariants::looked(&report);
        for status in evidence.orders.into_values() {
            *seen.tally.orders.entry(status).or_default() += 1;
        }
        tally::of_stream(&mut seen.tally, &stream);
        tally::of_durables(&mut seen.tally, &self.shop.deliveries(&stream).await?);
        tally::of_metrics(&mut seen.tally, self.shop).await?;
        Ok(seen)
    }
}
