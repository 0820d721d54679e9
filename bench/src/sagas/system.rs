//! The systems under comparison, and what the load generator needs from each.

use std::time::Duration;

use anyhow::bail;
use serde::{Deserialize, Serialize};
use testkit::{ChildProcess, wait};

use super::cpu::Part;
use super::databases::Databases;

const READY_WITHIN: Duration = Duration::from_secs(60);

/// The systems in the order of a run, which keeps those that are compared close in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(super) enum Kind {
    /// The mesh with all services in one NATS account; runs only when it is named
    MeshOneAccount,
    /// The mesh with the observer
    MeshObserved,
    /// The mesh without recording requests for replay; runs only when it is named
    MeshUnrecorded,
    /// Three services with the tables and statements of the orchestrators
    Mesh,
    /// The mesh with handlers that defer their statements
    MeshDeferred,
    /// One Restate server and an application on its Rust SDK
    RestateRust,
    /// The mesh with deferred writes on three NATS servers, as in production
    MeshCluster,
    /// One Restate server and a Node.js application
    Restate,
    /// The shop with all services in one NATS account; runs only when it is named
    ShopOneAccount,
    /// The shop's orders, payments and inventory, which also validate and keep a ledger
    Shop,
    /// The shop without order across replicas; runs only when it is named
    ShopUnordered,
    /// The shop with mails and observer
    ShopFull,
    /// A Node.js application with the DBOS library
    Dbos,
    /// The four statements within the request, without a saga
    Bare,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MeshOneAccount => "mesh in one account",
            Self::MeshObserved => "mesh with observer",
            Self::MeshUnrecorded => "mesh without recorded requests",
            Self::Mesh => "mesh",
            Self::MeshDeferred => "mesh with deferred writes",
            Self::MeshCluster => "mesh with deferred writes and three NATS servers",
            Self::RestateRust => "Restate with Rust",
            Self::Restate => "Restate with Node.js",
            Self::ShopOneAccount => "shop in one account",
            Self::Shop => "shop",
            Self::ShopUnordered => "shop without order across replicas",
            Self::ShopFull => "shop with mails and observer",
            Self::Dbos => "DBOS",
            Self::Bare => "no saga",
        }
    }

    /// Whether it consists of services of the mesh.
    pub(super) fn is_choreography(self) -> bool {
        !matches!(self, Self::RestateRust | Self::Restate | Self::Dbos | Self::Bare)
    }

    /// Whether its services are those of `bench/lean`.
    pub(super) fn is_lean(self) -> bool {
        matches!(self, Self::MeshOneAccount | Self::MeshObserved | Self::MeshUnrecorded | Self::Mesh) || self.defers()
    }

    /// Whether its handlers use `Tx::defer`.
    pub(super) fn defers(self) -> bool {
        matches!(self, Self::MeshDeferred | Self::MeshCluster)
    }

    /// The system from which it leaves one feature out, to show what that costs.
    pub(super) fn variant_of(self) -> Option<Self> {
        match self {
            Self::MeshOneAccount | Self::MeshUnrecorded => Some(Self::Mesh),
            Self::ShopOneAccount | Self::ShopUnordered => Some(Self::Shop),
            _ => None,
        }
    }
}

/// Where orders are posted.
pub(super) struct Ingress {
    /// Used in turn.
    pub(super) urls: Vec<String>,
    /// Whether the response carries the order id. Otherwise the request sets it to its idempotency key.
    pub(super) assigns_ids: bool,
}

/// A running system with its accounts and stock in place.
pub(super) trait System {
    /// A query of the payments database for each customer's id and balance.
    fn balances(&self) -> &'static str;

    fn ingress(&self) -> Ingress;

    fn databases(&self) -> &Databases;

    /// Its processes besides PostgreSQL.
    fn parts(&self) -> Vec<Part>;

    /// Whether it still has work for these sagas, all of which are confirmed. That work counts against its throughput.
    async fn is_busy(&self, sagas: usize) -> anyhow::Result<bool>;
}

/// Waits until a request to the process succeeds, and shows the end of its log when none does.
pub(super) async fn ready(process: &ChildProcess, request: impl Fn() -> reqwest::RequestBuilder) -> anyhow::Result<()> {
    let answered = wait::until("a successful answer", READY_WITHIN, || async {
        match process.exit_status() {
            Some(status) => Ok(Some(status)),
            None => request().send().await.and_then(reqwest::Response::error_for_status).map(|_| None),
        }
    });
    let problem = match answered.await {
        Ok(None) => return Ok(()),
        Ok(Some(status)) => format!("it ended with {status}"),
        Err(late) => late.to_string(),
    };
    bail!("{} is not ready: {problem}\n{}", process.name(), process.log_tail(20))
}
