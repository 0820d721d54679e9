//! The soak test: runs whole flows at 70 % of the shop's capacity, long enough to reveal leaks and unbounded growth.

mod dead;
mod sample;
mod slope;

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::report::{Goal, Report, Series, Timeline};
use crate::shop::Shop;
use sample::{Kind, Sample};

/// The first rate tried, in flows per second, and the factor between successive rates.
const FIRST_PACE: f64 = 60.0;
const FASTER: f64 = 1.15;
/// How long a rate must be sustained, and the most backlog allowed afterwards.
const KEPT_FOR: Duration = Duration::from_secs(20);
const BEHIND_MAX: Duration = Duration::from_secs(1);
/// The soak's rate as a share of the highest sustained rate.
const SHARE: f64 = 0.7;
/// The sampling interval.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// Only every nth sample is plotted, because there are more samples than a plot can show.
const PLOT_EVERY: usize = 5;

/// The flags of `soak`.
#[derive(Debug, Clone, Copy, PartialEq, clap::Args)]
pub(crate) struct Soak {
    /// Duration of the load
    #[arg(long, default_value_t = 20)]
    minutes: u64,
    /// Flows per second [default: 70 % of the capacity measured at the start]
    #[arg(long)]
    rate: Option<f64>,
}

impl Soak {
    /// Runs the load, and checks every timeline for growth.
    pub(crate) async fn run(self, report: &mut Report) -> anyhow::Result<()> {
        let shop = Shop::start().await?;
        let most = limit(&shop).await?;
        let rate = self.rate.unwrap_or(most * SHARE).floor();
        eprintln!("soak: {most:.0} flows/s are kept up with, {rate} flows/s for {} minutes", self.minutes);
        let begun = Instant::now();
        let (samples, rest) = self.load(&shop, rate, begun).await?;
        report.section(&format!("Soak: {rate} whole flows a second for {} minutes, sync always", self.minutes));
        let mut flows = Series::new("flows in a second that the shop keeps up with");
        flows.push(most);
        report.series(&flows);
        let mut left = Series::new("seconds from the last order until nothing was left");
        left.push(rest.as_secs_f64());
        report.value(&left, Goal::Under(3.0));
        for (name, kind, points) in sample::lines(&samples) {
            judge(report, &name, kind, points);
        }
        for (service, tables) in sample::tables_with_growing_dead_rows(&samples) {
            if !tables.is_empty() {
                eprintln!("soak: dead rows of {service} stay in {}", tables.join(", "));
            }
            let mut staying =
                Series::new(format!("{service}, tables whose dead rows grow by more than vacuum waits for"));
            staying.push(tables.len() as f64);
            report.value(&staying, Goal::Under(1.0));
        }
        shop.verify().await?;
        shop.stop().await
    }

    /// Runs the load. Returns the samples, and the time that the shop needed to become idle afterwards.
    async fn load(self, shop: &Shop, rate: f64, begun: Instant) -> anyhow::Result<(Vec<Sample>, Duration)> {
        let watched = sample::Watched::of(shop);
        let mut looks = interval(SAMPLE_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut samples = Vec::new();
        let orders = (rate * (self.minutes * 60) as f64) as u64;
        {
            let sending = shop.send(orders, rate);
            tokio::pin!(sending);
            loop {
                tokio::select! {
                    sent = &mut sending => break drop(sent?),
                    _ = looks.tick() => samples.push(watched.look(begun.elapsed()).await?),
                }
            }
        }
        Ok((samples, shop.rest().await?))
    }
}

/// The highest steady rate that the shop sustains. It drains a backlog faster, in large transactions, but real orders do not
/// arrive that way.
async fn limit(shop: &Shop) -> anyhow::Result<f64> {
    let mut pace = FIRST_PACE;
    // Warm up connections and query plans.
    keeps_up(shop, pace).await?;
    while keeps_up(shop, pace * FASTER).await? {
        pace *= FASTER;
    }
    Ok(pace)
}

async fn keeps_up(shop: &Shop, pace: f64) -> anyhow::Result<bool> {
    let sent = shop.send((pace * KEPT_FOR.as_secs_f64()) as u64, pace).await?;
    let behind = (sent.took + shop.rest().await?).saturating_sub(KEPT_FOR);
    eprintln!("soak: {pace:.0} flows/s left {behind:.1?} of work");
    Ok(behind < BEHIND_MAX)
}

fn judge(report: &mut Report, name: &str, kind: Kind, points: Vec<(f64, f64)>) {
    let settled = &points[points.len() / 4..];
    let mut growth = Series::new(format!("{name}: growth in the last three quarters, {}", kind.unit()));
    growth.push(slope::growth(settled));
    match kind.allowance(settled) {
        Some(most) => report.value(&growth, Goal::Under(most)),
        None => report.series(&growth),
    }
    let points = points.into_iter().step_by(PLOT_EVERY).collect();
    report.timeline(Timeline { name: name.to_owned(), unit: kind.unit().to_owned(), points });
}
