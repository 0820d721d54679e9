//! A server whose JetStream is reached by its domain, from a leaf node.

use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::json;

use super::{Nats, NatsOptions};
use crate::error::{Error, Result};
use crate::wait;

const LINK_LIMIT: Duration = Duration::from_secs(30);

impl NatsOptions {
    /// Gives the server's JetStream the domain `hub`, and lets [leaf nodes](Nats::start_leaf) connect.
    pub fn hub(self) -> NatsOptions {
        self.jetstream("domain", json!("hub")).setting("leafnodes", json!({ "host": Ipv4Addr::LOCALHOST, "port": -1 }))
    }

    /// Sets one field of the configuration's `jetstream` block, and keeps the others.
    pub fn jetstream(self, name: &str, value: serde_json::Value) -> NatsOptions {
        self.setting(format!("jetstream/{name}"), value)
    }
}

impl Nats {
    /// Starts a leaf node of this [hub](NatsOptions::hub), with an empty JetStream of its own. Returns when the two are linked.
    ///
    /// # Errors
    /// Those of [`start`](Nats::start).
    pub async fn start_leaf(&self, options: NatsOptions) -> Result<Nats> {
        let url = format!("nats://{}:{}", Ipv4Addr::LOCALHOST, self.monitor("/varz").await?["leaf"]["port"]);
        let options = options.jetstream("domain", json!("leaf")).setting("server_name", json!("leaf"));
        let leaf = Nats::start(options.setting("leafnodes", json!({ "remotes": [{ "url": url }] }))).await?;
        let client = leaf.admin().await?;
        let linked = wait::until("the hub to answer", LINK_LIMIT, || client.request("$JS.hub.API.INFO", "".into()));
        let log = || leaf.process().log_tail(15);
        linked.await.map_err(|source| Error::NotReady { name: "leaf node".to_owned(), source, log: log() })?;
        Ok(leaf)
    }
}
