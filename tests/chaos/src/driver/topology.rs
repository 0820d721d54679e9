//! Configures the servers and processes that a schedule needs.

use std::time::Duration;

use acceptance::shop::{LibraryProject, Shop, ShopBuilder};
use sagamesh_testkit::{NatsOptions, PostgresOptions};

use super::run::Bench;
use crate::schedule::{Application, Fault, Profile, Schedule};

/// The minimum that services accept. A message whose acknowledgement was lost is redelivered after this time.
const ACK_WAIT: Duration = Duration::from_secs(10);
const REPLICAS: usize = 2;
/// The size of the broker's disk in a run that fills it: enough for what `nats/` reserves.
const DISK_BYTES: u64 = 128 << 20;
/// The size of PostgreSQL's disk in a run that fills it: enough for the databases, the WAL and a new server's files.
const DATABASE_DISK_BYTES: u64 = 256 << 20;

/// Configures the shop for a schedule. Without `library`, it is the shop in Rust.
pub(super) fn builder(bench: &Bench, schedule: &Schedule, mut library: Option<LibraryProject>) -> ShopBuilder {
    let mut nats = NatsOptions::new();
    let mut postgres = PostgresOptions::new();
    if let Some(version) = &bench.versions.nats {
        nats = nats.version(version);
    }
    if let Some(major) = bench.versions.postgres {
        postgres = postgres.major(major);
    }
    if schedule.default_sync {
        nats = nats.default_sync();
    }
    let has = |fault: fn(&Fault) -> bool| schedule.events.iter().any(|event| fault(&event.what));
    if has(|fault| matches!(fault, Fault::DiskFull { .. })) {
        nats = nats.disk(DISK_BYTES);
    }
    if has(|fault| matches!(fault, Fault::DatabaseDiskFull { .. })) {
        postgres = postgres.disk(DATABASE_DISK_BYTES);
    }
    if has(|fault| matches!(fault, Fault::DatabaseClock { .. })) {
        postgres = postgres.adjustable_clock();
    }
    let replicas = if has(|fault| matches!(fault, Fault::Rescaled { .. })) { 4 } else { REPLICAS };
    // On a library, each replica has the pools of a program and of its sidecar.
    if replicas > REPLICAS || schedule.application != Application::Rust {
        postgres = postgres.setting("max_connections", "400");
    }
    let mut builder = Shop::builder(bench.bed, format!("chaos-{}", schedule.seed)).nats(nats).postgres(postgres);
    if has(|fault| matches!(fault, Fault::DatabaseDiskSlow { .. } | Fault::DatabaseFlushesFail { .. })) {
        builder = builder.durable();
    }
    if has(Fault::fills_a_pool) {
        builder = builder.small_pools();
        if let Some(library) = &mut library {
            library.environment.push(("SAGAMESH_POOL_SIZE".to_owned(), "5".to_owned()));
        }
    }
    if let Some(library) = &library {
        builder = builder.on_library(library);
    }
    if !bench.key_order {
        builder = builder.without_key_order();
    }
    if schedule.machine_clocks {
        builder = builder.machine_clocks();
    }
    let builder = bench.environment.iter().fold(builder, |builder, (name, value)| builder.env(name, value));
    let builder = builder.replicas(replicas).linked().ack_wait(ACK_WAIT);
    match schedule.profile {
        Profile::Small => builder,
        Profile::Full => builder.own_postgres().spread().separate_accounts().mailing(REPLICAS),
    }
}
