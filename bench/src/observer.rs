//! Measures the observer: catch-up rate, response times at two sizes, event-to-screen latency, and memory.
//!
//! It publishes 100,000 made-up orders (389,000 events; 90 % complete, 9 % are declined, 1 % are stuck) and times the catch-up. It then
//! copies the rows by SQL under other ids, up to a million flows. One client requests the HTML pages and the look-up at both sizes, for
//! random flows. No service runs, so a flow's page does not wait for their replies. Catch-up and memory are measured once.

mod fill;

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use async_nats::jetstream;
use clap::Args;
use serde_json::Value;
use testkit::{ChildProcess, Nats, NatsOptions, Postgres, PostgresOptions, Program, wait};

use crate::memory;
use crate::report::{Goal, Report, Series};

const CATCH_UP_WITHIN: Duration = Duration::from_secs(1_800);
/// Sequential requests of each kind per run.
const REQUESTS: usize = 100;
/// Events per run whose latency to the screen is measured.
const TIMED_EVENTS: u64 = 10;
/// Background events per second during that measurement.
const BACKGROUND_RATE: u32 = 200;

/// The pages requested. `{flow}`, `{event}` and `{cursor}` are filled from a random flow for each request.
const PAGES: [(&str, &str); 8] = [
    ("overview", "/"),
    ("list", "/flows"),
    ("list, a deep page", "/flows?cursor={cursor}"),
    ("list of stuck flows by cause", "/flows?state=late,stuck&cause=subscriber_down"),
    ("list by event type and time", "/flows?type=payments.payment_declined&until=20m"),
    ("a flow's page", "/flows/{flow}"),
    ("look-up of a flow id", "/api/v1/lookup?q={flow}"),
    ("look-up of an event id", "/api/v1/lookup?q={event}"),
];

/// The number of flows.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Size {
    /// Flows that the observer reads from the stream
    #[arg(long, default_value_t = 100_000)]
    flows: u64,
    /// The second size as a multiple of the first; the difference is copied inside the database
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(2..=16))]
    times: u64,
}

struct Client {
    http: reqwest::Client,
    url: String,
}

impl Size {
    pub(crate) async fn measure(self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let Self { flows, times } = self;
        report
            .section(&format!("Observer: {flows} flows read from the stream, then {} in its database", flows * times));
        // With the default of 1 GB, copying the rows would spend most of its time in checkpoints.
        let postgres = PostgresOptions::new().setting("shared_buffers", "128MB").setting("max_wal_size", "8GB");
        let (nats, postgres) = tokio::try_join!(Nats::start(NatsOptions::new()), Postgres::start(postgres))?;
        postgres.create_role_database("observer", "observer").await?;
        let database = postgres.url_for("observer", "observer");
        let apply = ChildProcess::spawn(meshctl(&nats, &["streams", "apply"])?)?;
        ensure!(apply.wait_exit(CATCH_UP_WITHIN).await?.success(), "{}", apply.log_tail(20));
        let history = fill::History::new(flows);
        let events = history.publish(&nats.admin().await?).await?;

        let begun = Instant::now();
        let arguments = ["observer", "--listen", "127.0.0.1:0", "--database-url", &database];
        let process = ChildProcess::spawn(meshctl(&nats, &arguments)?)?;
        let client = Client::of(&process).await?;
        client.has_read(events).await?;
        let rate = events as f64 / begun.elapsed().as_secs_f64();
        report.value(&single("catch-up from process start, events/s", rate), Goal::AtLeast(5_000.0));

        fill::settle(&database).await?;
        let small = client.time_pages(&history, 1, runs).await?;
        fill::copy(&database, times).await?;
        fill::settle(&database).await?;
        let large = client.time_pages(&history, times, runs).await?;
        for (((name, _), small), large) in PAGES.iter().zip(&small).zip(&large) {
            report.series(small);
            report.value(large, Goal::Under(50.0));
            report.ratio(&format!("{name}, larger / smaller"), large, small, Goal::Under(2.0));
        }
        report.value(&client.time_events(&jetstream::new(nats.admin().await?), runs).await?, Goal::Under(1_000.0));
        report.value(&single("the observer's most memory, MiB", memory::peak_of(process.pid())?), Goal::Under(128.0));
        Ok(())
    }
}

fn meshctl(nats: &Nats, arguments: &[&str]) -> anyhow::Result<Program> {
    let program = Program::new("meshctl", std::env::current_exe()?).arg("meshctl").args(arguments).clear_env();
    Ok(program.env("MESH_NATS_URL", nats.url()).current_dir(env!("CARGO_MANIFEST_DIR")))
}

fn single(name: &str, value: f64) -> Series {
    let mut series = Series::new(name);
    series.push(value);
    series
}

fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

impl Client {
    async fn of(process: &ChildProcess) -> anyhow::Result<Self> {
        let url = wait::until("the observer's address", Duration::from_secs(60), || async {
            let log = process.log_tail(20);
            log.lines().find_map(|line| line.strip_prefix("the observer is at ")).map(str::to_owned).ok_or(log)
        });
        Ok(Self { url: url.await?, http: reqwest::Client::builder().no_proxy().build()? })
    }

    async fn get(&self, path: &str) -> anyhow::Result<reqwest::Response> {
        Ok(self.http.get(format!("{}{path}", self.url)).send().await?.error_for_status()?)
    }

    async fn has_read(&self, sequence: u64) -> anyhow::Result<()> {
        let read = wait::until("the catch-up", CATCH_UP_WITHIN, || async {
            let status: Value = self.get("/api/v1/status").await?.json().await?;
            ensure!(status["sequence"] == sequence, "{status}");
            Ok(())
        });
        Ok(read.await?)
    }

    /// The 95th percentile of each of [`PAGES`] in each run, after a run that warms up.
    async fn time_pages(&self, history: &fill::History, copies: u64, runs: usize) -> anyhow::Result<Vec<Series>> {
        let (flows, summary) = (history.flows * copies, self.get("/api/v1/summary").await?.json::<Value>().await?);
        ensure!(summary["total"] == flows, "it counts {} flows of {flows}", summary["total"]);
        let mut all = PAGES.map(|(name, _)| Series::new(format!("{name} at {flows} flows, p95 ms")));
        let mut random = fastrand::Rng::with_seed(copies);
        for run in 0..=runs {
            for ((_, template), series) in PAGES.iter().zip(&mut all) {
                let mut times = Vec::new();
                for _ in 0..REQUESTS {
                    let (copy, number) = (random.u64(..copies), random.u64(..history.flows));
                    let flow = fill::id(copy, number, 0).to_string();
                    let path = template
                        .replace("{flow}", &flow)
                        .replace("{event}", &fill::id(copy, number, 2).to_string())
                        .replace("{cursor}", &format!("{}_{flow}", history.started_at(number).unix_millis()));
                    let begun = Instant::now();
                    let page = self.get(&path).await?.text().await?;
                    times.push(begun.elapsed());
                    let is_about_one = template.contains("{flow}") || template.contains("{event}");
                    ensure!(!is_about_one || page.contains(&flow), "{path} does not show its flow");
                }
                times.sort_unstable();
                if run > 0 {
                    series.push(milliseconds(times[REQUESTS * 95 / 100 - 1]));
                }
            }
        }
        Ok(all.into())
    }

    /// The longest time in each run from publishing an event until the flow's page shows it. Like a browser, fetches the page
    /// when the server announces a change.
    async fn time_events(&self, stream: &jetstream::Context, runs: usize) -> anyhow::Result<Series> {
        let mut series = Series::new(format!("event to page, at {BACKGROUND_RATE} events/s, longest ms"));
        let timed = async {
            for run in 0..runs as u64 {
                let mut longest = Duration::ZERO;
                for number in run * TIMED_EVENTS..(run + 1) * TIMED_EVENTS {
                    longest = longest.max(self.time_event(stream, number).await?);
                }
                series.push(milliseconds(longest));
            }
            anyhow::Ok(())
        };
        tokio::select! {
            timed = timed => timed?,
            failed = fill::background(stream, BACKGROUND_RATE) => failed?,
        }
        Ok(series)
    }

    async fn time_event(&self, stream: &jetstream::Context, number: u64) -> anyhow::Result<Duration> {
        let flow = fill::id(fill::TIMED, number, 0);
        let mut live = self.get(&format!("/api/v1/live?flow={flow}")).await?;
        let mut next_change = async || loop {
            let chunk = live.chunk().await?.context("the server-sent events ended")?;
            if String::from_utf8_lossy(&chunk).contains("event: change") {
                return anyhow::Ok(());
            }
        };
        // The first change arrives on connecting. Publishing right after it is the worst case, since notifications are throttled.
        next_change().await?;
        let begun = Instant::now();
        fill::publish_now(stream, fill::TIMED, number, 0).await?;
        tokio::time::timeout(Duration::from_secs(30), next_change()).await??;
        let page = self.get(&format!("/flows/{flow}")).await?.text().await?;
        ensure!(page.contains("OrderCreated"), "the page of {flow} lacks its event");
        Ok(begun.elapsed())
    }
}
