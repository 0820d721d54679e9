//! A service without a database, from its parts.

use std::process::ExitCode;
use std::time::Duration;

use super::description::{Declarations, describe};
use super::startup;
use crate::base::clock::SharedClock;
use crate::delivery::Registry;
use crate::handler::kv::Kv;
use crate::handler::subscriber::Subscriber;
use crate::nats::bucket::bucket_name;
use crate::store::kv::{DEAD, INBOX};

/// A service without a database before it runs. It hears facts and publishes none: there is nothing that a fact could be
/// committed with.
pub struct KvService {
    pub(crate) name: &'static str,
    pub(crate) build: &'static str,
    pub(crate) registry: Registry<Kv>,
    pub(crate) buckets: Vec<&'static str>,
    pub(crate) clock: SharedClock,
}

impl KvService {
    /// Adds a reaction to a fact. Two subscribers of one name fail the start.
    #[must_use]
    pub fn subscribe(mut self, subscriber: impl Subscriber<Kv>) -> Self {
        self.registry.add(subscriber);
        self
    }

    /// Uses a bucket of its own, declared as `<bucket>_<service>`: it must be there at the start.
    #[must_use]
    pub fn bucket(mut self, bucket: &'static str) -> Self {
        self.buckets.push(bucket);
        self
    }

    /// Takes time, ids and randomness from `clock`.
    #[must_use]
    pub fn clock(mut self, clock: SharedClock) -> Self {
        self.clock = clock;
        self
    }

    /// Runs the process that the command line asks for, until it is told to stop. The exit codes are in `--help`.
    pub async fn main(self) -> ExitCode {
        startup::main(self).await
    }

    /// Its subscribers and buckets, as `describe` prints them.
    #[must_use]
    pub fn description(&self) -> serde_json::Value {
        let mut description = describe(self.name, self.build, &self.registry, &Declarations::default());
        let buckets = [INBOX, DEAD].iter().chain(&self.buckets);
        description.buckets = buckets.map(|bucket| bucket_name(bucket, self.name)).collect();
        serde_json::json!(description)
    }

    /// How long an execution may take, of whatever subscriber.
    pub(super) fn execution_max(&self) -> Duration {
        self.registry.iter().map(|subscriber| subscriber.policy().timeout).max().unwrap_or_default()
    }
}

impl std::fmt::Debug for KvService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KvService")
            .field("name", &self.name)
            .field("build", &self.build)
            .field("subscribers", &self.registry)
            .field("buckets", &self.buckets)
            .finish_non_exhaustive()
    }
}
