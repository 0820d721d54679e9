//! Measures capture and replay: one flow out of a long stream, and many flows at once. Each command runs in its own process.
//!
//! `explore` times further replays. Its times include the start of the sandbox, and its memory is that of `meshctl`.

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;

use anyhow::{Context, ensure};
use async_nats::header::{HeaderMap, NATS_BATCH_COMMIT, NATS_BATCH_ID, NATS_BATCH_SEQUENCE};
use clap::{Args, Parser};
use envelope::RawMessage;
use mesh::clock::{Clock, System};
use meshctl::target::NatsRecord;
use serde_json::Value;

use crate::event::Happened;
use crate::memory;
use crate::report::{Goal, Report, Series};
use crate::shop::Shop;

/// Messages of an atomic batch: the server's limit.
const BATCH: u64 = 1_000;
/// Orders per second: well below the shop's capacity, since one refused order ends the benchmark.
pub(crate) const RATE: f64 = 70.0;
/// The prefix of a command's peak memory, on the last line of its standard error.
const PEAK: &str = "peak MiB ";

/// How much there is to capture.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Size {
    /// Events of other flows that follow the one that is captured
    #[arg(long, default_value_t = 1_000_000)]
    events: u64,
    /// Flows that are captured at once
    #[arg(long, default_value_t = 10_000)]
    flows: u64,
}

/// The measurements and the report of one command.
pub(crate) struct Ran<Report> {
    pub(crate) seconds: f64,
    pub(crate) peak: f64,
    pub(crate) report: Report,
}

impl Size {
    pub(crate) async fn measure(self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let Self { events, flows } = self;
        report.section(&format!("Replay: one flow before {events} other events, and {flows} flows at once"));
        let (shop, folder) = (Shop::start().await?, tempfile::tempdir()?);
        let (nats, file) = (shop.nats(), folder.path().join("flows.jsonl").display().to_string());
        let flow = shop.send(1, RATE).await?.first().context("no order")?.to_string();
        shop.rest().await?;
        fill(&nats, events).await?;

        let (mut capture, mut replay) = (Series::new("capture of one flow, s"), Series::new("its replay, s"));
        for run in 0..=runs {
            let captured = meshctl(Some(&nats), &["capture", &flow, "-o", &file])?;
            ensure!(captured.report["events"] == 4 && captured.report["gaps"][0].is_null(), "{}", captured.report);
            let replayed = meshctl(None, &["replay", &file, "--no-build"])?;
            if run > 0 {
                capture.push(captured.seconds);
                replay.push(replayed.seconds);
            }
        }
        report.value(&capture, Goal::Under(2.0));
        report.value(&replay, Goal::Under(10.0));

        let since = System.now().to_string();
        shop.send(flows, RATE).await?;
        shop.rest().await?;
        let (mut time, mut peak) = (Series::new("capture of all flows, s"), Series::new("its most memory, MiB"));
        for _ in 0..runs {
            let captured = meshctl(Some(&nats), &["capture", "--since", &since, "--state", "completed", "-o", &file])?;
            ensure!(
                captured.report["events"] == 4 * flows && captured.report["gaps"][0].is_null(),
                "{}",
                captured.report
            );
            time.push(captured.seconds);
            peak.push(captured.peak);
        }
        report.series(&time);
        report.value(&peak, Goal::Under(128.0));
        Ok(())
    }
}

/// Publishes filler events without a consumer. Each is its own flow, so they spread over all buckets.
async fn fill(nats: &NatsRecord, events: u64) -> anyhow::Result<()> {
    let orders = async_nats::ConnectOptions::with_credentials_file(nats.operator_creds.with_file_name("orders.creds"));
    let client = orders.await?.custom_inbox_prefix("_INBOX_orders").connect(&nats.url).await?;
    let of_orders = |text: &str| text.replace(&format!("{}.", <Happened as envelope::Event>::DOMAIN), "orders.");
    let messages = (0..events).map(|number| {
        let raw = mesh::testing::message(&Happened::with_unique_key(usize::try_from(number)?), System.draw_id())?;
        let headers = raw.headers.into_iter().map(|(name, value)| (name, of_orders(&value))).collect();
        Ok(RawMessage { subject: of_orders(&raw.subject), headers, body: raw.body })
    });
    publish_in_batches(&client, messages).await.map(drop)
}

/// Publishes in atomic batches, which the server syncs once each. Returns the number of messages.
pub(crate) async fn publish_in_batches(
    client: &async_nats::Client,
    messages: impl Iterator<Item = anyhow::Result<RawMessage>>,
) -> anyhow::Result<u64> {
    let (mut messages, mut count) = (messages.peekable(), 0);
    while let Some(raw) = messages.next().transpose()? {
        let (batch, place) = (count / BATCH, count % BATCH + 1);
        count += 1;
        let mut headers = HeaderMap::new();
        raw.headers.into_iter().for_each(|(name, value)| headers.append(name, value));
        headers.insert(NATS_BATCH_ID, batch.to_string());
        headers.insert(NATS_BATCH_SEQUENCE, place.to_string());
        if place != BATCH && messages.peek().is_some() {
            client.publish_with_headers(raw.subject, headers, raw.body.into()).await?;
            continue;
        }
        headers.insert(NATS_BATCH_COMMIT, "1");
        let stored = client.request_with_headers(raw.subject, headers, raw.body.into()).await?;
        let stored: Value = serde_json::from_slice(&stored.payload)?;
        ensure!(stored["count"] == place, "a batch was not stored: {stored}");
    }
    Ok(count)
}

/// Runs a command for its JSON.
pub(crate) fn meshctl(nats: Option<&NatsRecord>, arguments: &[&str]) -> anyhow::Result<Ran<Value>> {
    let Ran { seconds, peak, report } = timed(nats, &[arguments, &["--json"]].concat())?;
    Ok(Ran { seconds, peak, report: serde_json::from_slice(&report)? })
}

pub(crate) fn timed(nats: Option<&NatsRecord>, arguments: &[&str]) -> anyhow::Result<Ran<Vec<u8>>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("meshctl").args(arguments).stdin(Stdio::null());
    if let Some(nats) = nats {
        command.env("MESH_NATS_URL", &nats.url).env("MESH_NATS_CREDS", &nats.operator_creds);
    }
    let begun = Instant::now();
    let ended = command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR"))).output()?;
    let (seconds, errors) = (begun.elapsed().as_secs_f64(), String::from_utf8_lossy(&ended.stderr));
    ensure!(ended.status.success(), "meshctl {}: {errors}", arguments.join(" "));
    let peak = errors.rsplit_once(PEAK).context("it did not report its memory")?.1.trim().parse()?;
    Ok(Ran { seconds, peak, report: ended.stdout })
}

/// Runs as `meshctl`, and reports its peak memory.
pub(crate) async fn as_meshctl(arguments: Vec<String>) -> anyhow::Result<ExitCode> {
    let code = meshctl::outcome::exit_code(meshctl::cli::Cli::parse_from(arguments).run().await);
    eprintln!("{PEAK}{}", memory::peak()?);
    Ok(code)
}
