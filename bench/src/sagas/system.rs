//! The systems under comparison, and what the load generator needs from each.

use std::time::Duration;

use anyhow::bail;
use serde::{Deserialize, Serialize};
use testkit::{ChildProcess, wait};

use super::cpu::Part;
use super::databases::Databases;

const READY_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(super) enum Kind {
    /// Orders, payments and inventory: the same work as the orchestrators do
    Shop,
    /// The shop with all services in one NATS account; runs only when it is named
    ShopOneAccount,
    /// The shop without order across replicas; runs only when it is named
    ShopUnordered,
    /// The shop with mails and observer
    ShopFull,
    /// One Restate server and a Node.js application
    Restate,
    /// A Node.js application with the DBOS library
    Dbos,
}

impl Kind {
    /// In the order of a run. Restate is between the two that are compared with it, to keep them close in time.
    pub(super) const ALL: [Self; 6] =
        [Self::ShopOneAccount, Self::Shop, Self::ShopUnordered, Self::Restate, Self::ShopFull, Self::Dbos];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Shop => "shop",
            Self::ShopOneAccount => "shop in one account",
            Self::ShopUnordered => "shop without order across replicas",
            Self::ShopFull => "shop with mails and observer",
            Self::Restate => "Restate",
            Self::Dbos => "DBOS",
        }
    }

    pub(super) fn is_shop(self) -> bool {
        !matches!(self, Self::Restate | Self::Dbos)
    }

    /// Whether it only shows what one feature costs the shop.
    pub(super) fn is_variant(self) -> bool {
        matches!(self, Self::ShopOneAccount | Self::ShopUnordered)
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
    const BALANCES: &'static str;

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
