//! A running shop: its servers, its service processes, and a client that records every acknowledged request.
//!
//! ```no_run
//! # async fn example(bed: acceptance::shop::Bed) -> anyhow::Result<()> {
//! use acceptance::shop::{End, Shop};
//!
//! let shop = Shop::builder(bed, "example").start().await?;
//! let customer = shop.customer("EUR", 10_000).await?;
//! let mug = shop.stocked(5).await?;
//! let order = shop.place(customer, "EUR", &[(&mug, 1, 1_999)]).await?;
//! shop.ends(order, End::Confirmed).await?;
//! shop.finish().await // waits until the shop is idle, and checks every guarantee
//! # }
//! ```

mod broker;
mod builder;
mod client;
mod control;
mod deliveries;
mod failover;
mod forge;
mod library;
mod load;
mod logs;
mod mails;
mod migration;
mod ops;
mod quiet;
mod replica;
mod secrets;
mod servers;
mod sessions;
pub mod snapshot;
mod spread;
mod trade;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, anyhow, bail};
use sagamesh_testkit::Nats;

pub use broker::Broker;
pub use builder::ShopBuilder;
pub use client::{Method, Reply, Request};
pub use deliveries::Deliveries;
pub use forge::{Forged, bucket};
pub use library::LibraryProject;
pub use load::{Flow, Placed, Workload};
pub use mails::Mails;
pub use replica::{Ended, Replica};
pub use secrets::{Secret, Secrets};
pub use servers::Servers;
pub use sessions::Sessions;
pub use snapshot::meshctl;
pub use trade::{End, Line, order_request};

use crate::checker::{self, Evidence, Expected, Record, Report, Sources, Stored};
use logs::Logs;

/// Paths that Cargo provides only to the test binary.
#[derive(Debug, Clone, Copy)]
pub struct Bed {
    /// The program `shop-under-test`.
    pub program: &'static str,
    /// The directory for the logs of failed tests.
    pub directory: &'static str,
}

/// One of the three services with a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// Takes orders.
    Orders,
    /// Charges and refunds.
    Payments,
    /// Reserves and releases.
    Inventory,
}

impl Service {
    /// All of them.
    pub const ALL: [Service; 3] = [Service::Orders, Service::Payments, Service::Inventory];

    /// The name of the service: its first argument, its database, its NATS user.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Service::Orders => "orders",
            Service::Payments => "payments",
            Service::Inventory => "inventory",
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

/// A running shop. Dropping it stops all its processes.
#[derive(Debug)]
pub struct Shop {
    // Fields are dropped in this order: the services first, then their servers.
    replicas: BTreeMap<Service, Vec<Replica>>,
    mails: Option<Mails>,
    servers: Servers,
    http: reqwest::Client,
    record: Mutex<Record>,
    expected: Mutex<Expected>,
    /// The number of responses with each status.
    answers: Mutex<BTreeMap<u16, usize>>,
    /// The services whose responses to mutating requests are dropped, as if lost in transit.
    drop_replies_from: Mutex<Vec<Service>>,
    names: AtomicU64,
    /// A round-robin counter per service. With one shared counter, requests in a fixed pattern would all reach the same replica.
    turns: [AtomicUsize; Service::ALL.len()],
    logs: Logs,
}

impl Shop {
    /// Returns a builder. `name` names the directory of the shop's logs.
    #[must_use]
    pub fn builder(bed: Bed, name: impl Into<String>) -> ShopBuilder {
        ShopBuilder::new(bed, name)
    }

    /// The shop's PostgreSQL and NATS servers.
    pub fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The nats-server, or a running node of the cluster.
    pub fn nats(&self) -> &Nats {
        self.servers.broker().entry()
    }

    /// All replicas of a service.
    pub fn replicas(&self, service: Service) -> &[Replica] {
        self.replicas.get(&service).map_or(&[], Vec::as_slice)
    }

    /// The only replica of a service, or its first.
    pub fn replica(&self, service: Service) -> &Replica {
        // Every service was started with at least one.
        &self.replicas(service)[0]
    }

    /// Every replica of every service.
    pub fn all_replicas(&self) -> impl Iterator<Item = &Replica> {
        let mailing = self.mails.iter().flat_map(Mails::replicas);
        let sidecars = self.replicas.values().flatten().filter_map(Replica::sidecar);
        self.replicas.values().flatten().chain(sidecars).chain(mailing)
    }

    /// The notifications service and its mail server.
    ///
    /// # Errors
    /// When the shop was built without them.
    pub fn mails(&self) -> Result<&Mails> {
        self.mails.as_ref().ok_or_else(|| anyhow!("the shop of this test was built without mails"))
    }

    /// Waits until every replica of every service is ready.
    ///
    /// # Errors
    /// When a replica is not ready in time.
    pub async fn ready(&self) -> Result<()> {
        for replica in self.all_replicas() {
            replica.ready().await?;
        }
        Ok(())
    }

    /// The ids of all service processes. They are unchanged if no process was restarted.
    ///
    /// # Errors
    /// When one does not run.
    pub async fn pids(&self) -> Result<Vec<u32>> {
        let mut pids = Vec::new();
        for replica in self.all_replicas() {
            pids.push(replica.process().await?.pid());
        }
        Ok(pids)
    }

    /// The requests that were acknowledged to clients so far.
    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The expected effects of the faults injected so far.
    pub fn expected(&self) -> MutexGuard<'_, Expected> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many replies clients were given so far, by their status.
    pub fn answers(&self) -> BTreeMap<u16, usize> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a number that is unique within this shop, for customer ids, SKUs and idempotency keys.
    pub fn next_number(&self) -> u64 {
        self.names.fetch_add(1, Ordering::Relaxed)
    }

    /// Waits until the shop is idle, and collects the evidence.
    ///
    /// # Errors
    /// When it does not become quiet in time, or something cannot be read.
    pub async fn evidence(&self) -> Result<Evidence> {
        self.ready().await?;
        self.quiet().await?;
        self.evidence_now().await
    }

    /// Collects the evidence without waiting for the shop to be idle.
    ///
    /// # Errors
    /// When something cannot be read.
    pub async fn evidence_now(&self) -> Result<Evidence> {
        let record = self.record().clone();
        let mut evidence = checker::collect(&self.sources().await?, &record).await?;
        evidence.mails = self.mails.as_ref().map(Mails::taken).transpose()?;
        Ok(evidence)
    }

    /// The stream's current messages, in order.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn stream(&self) -> Result<Vec<Stored>> {
        checker::stream(&self.nats().admin().await?).await
    }

    /// Waits until the shop is idle, and checks every guarantee. Every test ends with this.
    ///
    /// # Errors
    /// When a guarantee is violated. The error lists the violations.
    pub async fn check(&self) -> Result<Report> {
        let evidence = self.evidence().await?;
        let record = self.record().clone();
        let expected = self.expected().clone();
        let report = checker::check(&evidence, &record, &expected);
        if report.is_clean() { Ok(report) } else { bail!("guarantees are violated:\n{report}") }
    }

    /// Runs [`check`](Shop::check), and discards the logs if it passes.
    ///
    /// # Errors
    /// Those of [`check`](Shop::check).
    pub async fn finish(&self) -> Result<()> {
        let report = self.check().await?;
        println!("{}:\n{report}", self.logs.name());
        self.logs.forget_on_drop();
        Ok(())
    }

    /// Copies the logs of all processes into a new directory, and leaves no other copy.
    ///
    /// # Errors
    /// When they cannot be copied.
    pub fn keep_logs(&self, directory: &Path) -> Result<()> {
        std::fs::create_dir_all(directory)?;
        self.logs.copy_to(directory)?;
        self.forget_logs();
        Ok(())
    }

    /// Discards the logs when the shop is dropped.
    pub fn forget_logs(&self) {
        self.logs.forget_on_drop();
    }

    async fn sources(&self) -> Result<Sources> {
        let mut http = BTreeMap::new();
        for service in Service::ALL {
            http.insert(service.name().to_owned(), format!("http://{}", self.replica(service).address().await?));
        }
        let databases = Service::ALL.map(|service| (service.name().to_owned(), self.servers.superuser_url(service)));
        Ok(Sources {
            databases: databases.into(),
            http,
            nats: self.nats().admin().await?,
            catalogue: repository("events/catalogue"),
        })
    }
}

/// A path in the repository.
fn repository(path: &str) -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join(path)
}
