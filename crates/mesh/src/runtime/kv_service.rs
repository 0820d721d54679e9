//! The builder of a service without a database.

use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::description::{Declarations, describe};
use super::startup;
use crate::base::clock::SharedClock;
use crate::base::patience;
use crate::delivery::Registry;
use crate::handler::kv::Kv;
use crate::handler::subscriber::Subscriber;
use crate::nats::bucket::bucket_name;
use crate::store::kv::{DEAD, INBOX};

/// The builder of a service without a database, created by [`Service::without_database`](crate::Service::without_database).
/// The service consumes events but cannot publish any, because it has no transaction to commit them in.
///
/// # Examples
/// ```
/// use sagamesh::{Kv, Service, Subscriber};
///
/// async fn run(count_requests: impl Subscriber<Kv>) -> std::process::ExitCode {
///     Service::without_database("statistics", "1.0.0").bucket("trips").subscribe(count_requests).main().await
/// }
/// ```
pub struct KvService {
    pub(crate) name: &'static str,
    pub(crate) build: &'static str,
    pub(crate) registry: Registry<Kv>,
    pub(crate) buckets: Vec<&'static str>,
    pub(crate) clock: SharedClock,
}

impl KvService {
    /// Adds a subscriber. Start-up fails if two subscribers have the same name.
    #[must_use]
    pub fn subscribe(mut self, subscriber: impl Subscriber<Kv>) -> Self {
        self.registry.add(subscriber);
        self
    }

    /// Adds a bucket, declared as `<bucket>_<service>`. It must exist at start-up.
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

    /// Runs the subcommand given on the command line until it finishes or is stopped. `--help` lists the exit codes.
    pub async fn main(self) -> ExitCode {
        self.boxed_main().await
    }

    /// Compiles the runtime in this crate, as for [`Service`](crate::Service).
    #[inline(never)]
    fn boxed_main(self) -> BoxFuture<'static, ExitCode> {
        Box::pin(startup::main(self))
    }

    /// Returns the service's subscribers and buckets, as `describe` prints them.
    #[must_use]
    pub fn description(&self) -> serde_json::Value {
        let mut description = describe(self.name, self.build, &self.registry, &Declarations::default());
        let buckets = [INBOX, DEAD].iter().chain(&self.buckets);
        description.buckets = buckets.map(|bucket| bucket_name(bucket, self.name)).collect();
        serde_json::json!(description)
    }

    /// The longest timeout of any subscriber.
    pub(super) fn execution_max(&self) -> Duration {
        self.registry.iter().map(|subscriber| patience::limit(subscriber.policy().timeout)).max().unwrap_or_default()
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
