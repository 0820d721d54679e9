//! Puts the replicas of each service on different nats-servers.
//!
//! A client picks one of its servers at random. So while a process starts, the proxies to all but its home server refuse new
//! connections. It still knows every server, and fails over to the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use sagamesh_testkit::{Nats, wait};
use serde_json::Value;
use tokio::sync::Mutex;

use super::{Servers, Service, mails};

/// How long a process may take to connect, with another test on the same two cores.
const CONNECT_LIMIT: Duration = Duration::from_secs(60);
/// The end of the name of the connection for acknowledgements, which a process opens after its main one.
const ACKS: &str = "/acks";

/// The services whose replicas are spread.
#[derive(Debug)]
pub(super) struct Spread(BTreeMap<&'static str, Homes>);

#[derive(Debug)]
struct Homes {
    /// The server of the first replica. It differs between the services, so that every server has clients.
    first: usize,
    /// The replicas of a service share their proxies, so they start one at a time.
    starting: Mutex<()>,
}

impl Spread {
    pub(super) fn new() -> Spread {
        let names = Service::ALL.map(Service::name).into_iter().chain([mails::SERVICE]);
        Spread(names.zip(0..).map(|(name, first)| (name, Homes { first, starting: Mutex::default() })).collect())
    }
}

impl Servers {
    /// Runs `start`, which starts a process of this replica, and has that process connect to the replica's home server. In a
    /// shop that is not [spread](super::ShopBuilder::spread), the process picks any server.
    ///
    /// # Errors
    /// When `start` fails, or the process does not connect in time.
    pub async fn at_home<T>(&self, service: &str, replica: usize, start: impl Future<Output = Result<T>>) -> Result<T> {
        let Some(spread) = self.spread() else { return start.await };
        let homes = spread.0.get(service).with_context(|| format!("the shop has no service {service}"))?;
        let _one_at_a_time = homes.starting.lock().await;
        let links = self.nats_links(service);
        let home = (homes.first + replica) % links.len();
        let node = &self.broker().nodes()[home];
        let before = connections(node, service).await?;
        for (_, link) in links.iter().enumerate().filter(|(index, _)| *index != home) {
            link.refuse().await;
        }
        let started = start.await?;
        wait::until(&format!("{service}-{replica} to connect to server {home}"), CONNECT_LIMIT, || async {
            let now = connections(node, service).await.map_err(|error| format!("{error:#}"))?;
            // A new connection for acknowledgements is not enough: another replica tries every server if its own is slow.
            let is_new = |name: &String| !before.contains_key(name) && now.contains_key(&format!("{name}{ACKS}"));
            if now.keys().any(is_new) { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await?;
        for link in links {
            link.heal().await?;
        }
        Ok(started)
    }

    /// Asks the servers whether a service's replicas are on as many of them as possible, and in `account` if one is given.
    pub(super) async fn verify_spread(&self, service: &str, replicas: usize, account: Option<&str>) -> Result<()> {
        let accounts =
            wait::until(&format!("the {replicas} replicas of {service} to spread"), CONNECT_LIMIT, || async {
                let mut counts = Vec::new();
                let mut accounts = BTreeSet::new();
                for node in self.broker().nodes() {
                    let connections = connections(node, service).await?;
                    counts.push(connections.keys().filter(|name| !name.ends_with(ACKS)).count());
                    accounts.extend(connections.into_values());
                }
                let used = counts.iter().filter(|count| **count > 0).count();
                ensure!(counts.iter().sum::<usize>() == replicas && used == replicas.min(counts.len()), "{counts:?}");
                Ok(accounts)
            })
            .await?;
        let is_in = |account| accounts.iter().all(|found| found == account);
        ensure!(account.is_none_or(is_in), "{service} is connected in the accounts {accounts:?}");
        Ok(())
    }
}

/// The names of a service's connections to a server, each with its account.
async fn connections(node: &Nats, service: &str) -> Result<BTreeMap<String, String>> {
    let state = node.monitor("/connz?auth=true").await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = state["connections"].as_array().into_iter().flatten();
    let all = all.map(|connection| (text(&connection["name"]), text(&connection["account"])));
    Ok(all.filter(|(name, _)| name.starts_with(&format!("{service}/"))).collect())
}
