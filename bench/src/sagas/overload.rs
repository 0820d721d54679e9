//! Measures how many requests a service answers in time, from half to eight times its capacity, in each language.
//!
//! The operation's statement waits in the database, and the service has a new project's pool. So the capacity depends on neither the
//! processor nor the build profile. A closed loop measures it first, and every rate is a ratio to it.
//!
//! Each load is offered by [`open_loop`] clients. Clients then arrive at half the capacity until the service has recovered.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use reqwest::header::RETRY_AFTER;
use rig::open_loop::{self, Attempt, Client};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout};

use super::choreography::Choreography;
use super::job::{self, Child};
use super::kind::{Family, Kind};
use super::system::System;
use crate::orders::Workload;
use crate::report::{Report, Series};

pub(crate) const SYSTEMS: [Kind; 3] = [Kind::Mesh, Kind::Typescript, Kind::Python];
/// The offered rates, as multiples of the capacity.
pub(crate) const LOADS: [f64; 5] = [0.5, 1.0, 2.0, 4.0, 8.0];
/// The name of the figure that the picture shows.
pub(crate) const ANSWERED: &str = "answered / capacity";

const STATEMENT: Duration = Duration::from_millis(250);
const LOAD_TIME: Duration = Duration::from_secs(10);
/// Answers are counted from this time on, because none can arrive at the very start.
const RAMP: Duration = Duration::from_secs(1);
const RECOVERY_LOAD: f64 = 0.5;
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
/// More clients than connections, and so few that none waits long enough to be refused.
const CLOSED_LOOP: usize = 12;
/// Requests may use 7 connections in Rust, and 4 on a library. Both divide these counts, so no connection idles at the end.
const WARM_UP_REQUESTS: u32 = 28;
const CAPACITY_REQUESTS: u32 = 112;
const SYSTEM_LIMIT: Duration = Duration::from_secs(600);

/// The log level and the pools that `meshctl` gives a new project, whose services have `connections = 13`.
const RUST_SETTINGS: &[(&str, &str)] = &[("MESH_LOG", "info"), ("MESH_DATABASE_CONNECTIONS_MAX", "8")];
const LIBRARY_SETTINGS: &[(&str, &str)] =
    &[("MESH_LOG", "info"), ("MESH_DATABASE_CONNECTIONS_MAX", "3"), ("SAGAMESH_POOL_SIZE", "5")];

/// The flags of `overload`.
#[derive(Debug, Clone, PartialEq, clap::Args)]
pub(crate) struct Overload {
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
}

/// The figures of one load.
#[derive(Debug, Serialize, Deserialize)]
struct Point {
    offered_per_second: f64,
    /// The rate of successful responses, as a ratio to the capacity.
    answered: f64,
    /// Percentages of all attempts.
    refused: f64,
    timed_out: f64,
    failed: f64,
    recovery_seconds: f64,
}

impl Point {
    fn figures(&self) -> [(&'static str, f64); 6] {
        [
            ("clients/s", self.offered_per_second),
            (ANSWERED, self.answered),
            ("503, %", self.refused),
            ("timeouts, %", self.timed_out),
            ("other errors, %", self.failed),
            ("recovery, s", self.recovery_seconds),
        ]
    }
}

/// The name under which the results have the figures of one load.
pub(crate) fn row(system: Kind, load: f64) -> String {
    format!("{} at {load} × capacity", system.name())
}

impl Overload {
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        super::prepare(&SYSTEMS, !self.no_build).await?;
        let build = if cfg!(debug_assertions) { "; debug builds" } else { "" };
        let (load, statement) = (LOAD_TIME.as_secs(), STATEMENT.as_millis());
        report.section(&format!("Overload: {load} s at each rate; a statement of {statement} ms{build}"));
        for system in SYSTEMS {
            let settings = if system.family() == Family::Lean { RUST_SETTINGS } else { LIBRARY_SETTINGS };
            let mut curves: Vec<Vec<Point>> = Vec::new();
            for _ in 0..runs {
                curves.push(job::run_isolated("open-loop", &system, settings, SYSTEM_LIMIT).await?);
            }
            for (index, load) in LOADS.into_iter().enumerate() {
                let of_runs: Vec<_> = curves.iter().map(|curve| curve[index].figures()).collect();
                for (column, (name, _)) in of_runs[0].iter().enumerate() {
                    let values = of_runs.iter().map(|figures| figures[column].1);
                    report.series(&Series::of(format!("{}: {name}", row(system, load)), values));
                }
            }
        }
        Ok(())
    }
}

pub(crate) async fn run_child(child: &Child) -> anyhow::Result<()> {
    child
        .run(async |system: Kind| {
            let mesh = Choreography::start(system, Workload::SPREAD, false, None).await?;
            let url = format!("{}/wait", mesh.ingress().url);
            let target = Target { http: rig::http::client(), url, clients: Cell::new(0) };
            target.curve().await.with_context(|| mesh.logs())
        })
        .await
}

/// The operation under load.
struct Target {
    http: reqwest::Client,
    url: String,
    clients: Cell<u64>,
}

impl Target {
    /// Returns a point for each of [`LOADS`].
    async fn curve(&self) -> anyhow::Result<Vec<Point>> {
        self.closed_loop(WARM_UP_REQUESTS).await?;
        let capacity = self.closed_loop(CAPACITY_REQUESTS).await?;
        let mut points = Vec::new();
        for load in LOADS {
            points.push(self.point(capacity, load).await.with_context(|| format!("at {load} times the capacity"))?);
        }
        Ok(points)
    }

    /// Returns the requests per second of clients that each wait for their answer.
    async fn closed_loop(&self, requests: u32) -> anyhow::Result<f64> {
        let begun = Instant::now();
        let clients = stream::iter(0..requests).map(|_| self.client()).buffer_unordered(CLOSED_LOOP);
        let clients: Vec<Client> = clients.collect().await;
        let unanswered = clients.iter().find(|client| client.answered.is_none());
        ensure!(unanswered.is_none(), "a client was not answered without any overload: {unanswered:?}");
        Ok(f64::from(requests) / begun.elapsed().as_secs_f64())
    }

    async fn point(&self, capacity: f64, load: f64) -> anyhow::Result<Point> {
        let begun = Instant::now();
        let end = begun + LOAD_TIME;
        let client = async || self.client().await;
        let recovery = async {
            sleep_until(end).await;
            timeout(RECOVERY_LIMIT, open_loop::until_recovered(RECOVERY_LOAD * capacity, &client)).await
        };
        let (clients, recovered) = tokio::join!(open_loop::offer(load * capacity, sleep_until(end), &client), recovery);
        let recovered = recovered.with_context(|| format!("the service has not recovered in {RECOVERY_LIMIT:?}"))?;
        let answers = clients.iter().filter_map(|client| client.answered);
        let answers = answers.filter(|answered| (begun + RAMP..end).contains(answered)).count();
        let attempts = || clients.iter().flat_map(|client| &client.attempts);
        let percent =
            |kind| 100.0 * attempts().filter(|attempt| **attempt == kind).count() as f64 / attempts().count() as f64;
        Ok(Point {
            offered_per_second: load * capacity,
            answered: answers as f64 / (LOAD_TIME - RAMP).as_secs_f64() / capacity,
            refused: percent(Attempt::Refused),
            timed_out: percent(Attempt::TimedOut),
            failed: percent(Attempt::Failed),
            recovery_seconds: (recovered - end).as_secs_f64(),
        })
    }

    async fn client(&self) -> Client {
        self.clients.update(|clients| clients + 1);
        // A service repeats its reply only for a key that has the form of a random UUID.
        let key = format!("00000000-0000-4000-8000-{:012}", self.clients.get());
        let body = json!({ "seconds": STATEMENT.as_secs_f64() });
        let send = async || {
            let response = self.http.post(&self.url).header("Idempotency-Key", &key).json(&body).send().await?;
            let attempt = Attempt::of(response.status().as_u16(), response.headers().contains_key(RETRY_AFTER));
            response.bytes().await.map(|_| attempt)
        };
        Client::run(async || send().await.unwrap_or(Attempt::Failed)).await
    }
}
