//! `load`: sends a mix of orders at a steady rate, and checks how each one ends.

mod goods;
mod mix;
mod report;
mod send;
mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::duration;
use cli_base::output::{Format, Live, say};
use client::broker::Broker;
use client::selection::Selection;
use project::permissions::OPERATOR;
use tokio::time::Instant;

use goods::Goods;
use mix::Mix;
use report::Report;
use watch::Watched;

use crate::http::Shop;

/// The maximum number of orders in one run, since each is held in memory until it ends.
const ORDERS_MAX: u64 = 200_000;
/// The interval between progress updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The arguments of `load`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Load {
    /// Orders per second
    #[arg(long, value_name = "N", default_value_t = 10.0)]
    rate: f64,
    /// Stop after this many orders [default: 100]
    #[arg(long, value_name = "N", conflicts_with = "duration")]
    count: Option<u64>,
    /// Stop after this many seconds
    #[arg(long, value_name = "SECONDS")]
    duration: Option<u64>,
    /// Relative weights of the kinds of orders: confirmed, declined, out_of_stock, cancelled
    #[arg(long, value_name = "KIND=PARTS,...", default_value = "confirmed=7,declined=1,out_of_stock=1,cancelled=1")]
    mix: Mix,
    /// The number of customers and products that share the load; fewer cause more contention
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    customers: u32,
    /// The maximum number of requests in flight; at the limit, the rate drops
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    at_once: u32,
    /// Seconds to wait for the last order to end
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    timeout: u64,
    /// The services' HTTP addresses outside a `dev` run: orders=URL, payments=URL and inventory=URL
    #[arg(long = "url", value_name = "SERVICE=URL", value_parser = service_url)]
    urls: Vec<(String, String)>,
}

impl Load {
    /// Sends the orders and waits for them to end.
    ///
    /// # Errors
    /// When the mesh cannot be reached, or customers and products cannot be created.
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let orders = self.orders()?;
        let target = selection.resolve()?;
        let broker = Broker::connect(&target, OPERATOR).await?;
        let urls: BTreeMap<String, String> = self.urls.iter().cloned().collect();
        let shop = if urls.is_empty() { Shop::of(target)? } else { Shop::among(urls)? };
        say(format_args!("making {} customers and goods for {orders} orders", self.customers));
        let goods = Goods::make(&shop, self.customers, orders).await?;
        // Start reading before the first order, so that none of its events is missed.
        let watched = Watched::begin(&broker).await?;
        let begun = Instant::now();
        let sending = send::Sending::begin(shop, goods, self.mix.clone(), self.pace(orders));
        self.until_sent(&sending, &watched, orders).await?;
        let sent_in = begun.elapsed();
        self.until_ended(&sending, &watched).await?;
        let report = Report::new(sending.sent(), sending.refused(), &watched.events(), sent_in);
        let report = report.with_unknown(sending.unknown());
        format.print(&report)?;
        Ok(Outcome::from_answer(report.all_right()))
    }

    /// The number of orders to send.
    fn orders(&self) -> anyhow::Result<u64> {
        if !self.rate.is_finite() || self.rate <= 0.0 || self.rate > 10_000.0 {
            return Err(Failure::usage("the rate is between 0 and 10000 orders a second"));
        }
        let in_time = self.duration.map(|seconds| (seconds as f64 * self.rate).round() as u64);
        let orders = in_time.or(self.count).unwrap_or(100);
        if orders == 0 || orders > ORDERS_MAX {
            return Err(Failure::usage(format!("that would be {orders} orders; a run has 1 to {ORDERS_MAX}")));
        }
        Ok(orders)
    }

    fn pace(&self, orders: u64) -> send::Pace {
        let every = Duration::from_secs_f64(1.0 / self.rate);
        send::Pace { orders, every, at_once: self.at_once as usize }
    }

    /// Shows progress until all orders are sent, or until Ctrl-C.
    async fn until_sent(&self, sending: &send::Sending, watched: &Watched, orders: u64) -> anyhow::Result<()> {
        let begun = Instant::now();
        let mut live = Live::default();
        loop {
            tokio::select! {
                () = sending.finished() => return Ok(()),
                () = tokio::time::sleep(PROGRESS_INTERVAL) => {}
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted?;
                    say("no more orders; waiting for the ends of those that were sent");
                    sending.stop();
                    sending.finished().await;
                    return Ok(());
                }
            }
            let sent = sending.sent().len();
            let refused = sending.refused().len();
            let rate = sent as f64 / begun.elapsed().as_secs_f64();
            let ended = report::ended(&sending.sent(), &watched.events());
            live.show(format_args!("sent {sent} of {orders} ({rate:.1}/s), {ended} ended, {refused} refused"));
        }
    }

    /// Waits until every order has ended or the timeout expires. The report lists the unfinished orders.
    async fn until_ended(&self, sending: &send::Sending, watched: &Watched) -> anyhow::Result<()> {
        let deadline = Instant::now() + Duration::from_secs(self.timeout);
        let mut live = Live::default();
        let sent = sending.sent();
        loop {
            let ended = report::ended(&sent, &watched.events());
            watched.still_reading()?;
            if ended == sent.len() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let waited = duration(i64::try_from(self.timeout).unwrap_or(i64::MAX).saturating_mul(1_000));
                say(format_args!("{} orders have not ended after {waited}", sent.len() - ended));
                return Ok(());
            }
            live.show(format_args!("{ended} of {} ended", sent.len()));
            tokio::select! {
                () = tokio::time::sleep(PROGRESS_INTERVAL) => {}
                interrupted = tokio::signal::ctrl_c() => return interrupted.map_err(Into::into),
            }
        }
    }
}

fn service_url(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((service, url)) if !service.is_empty() && url.starts_with("http") => {
            Ok((service.to_owned(), url.trim_end_matches('/').to_owned()))
        }
        _ => Err(format!("{text:?} is not like orders=http://127.0.0.1:8081")),
    }
}

#[cfg(test)]
mod tests;
