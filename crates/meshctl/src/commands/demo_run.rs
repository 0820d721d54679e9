//! The parts that the shop's demo shares with that of any project: the mesh, the end of the requests, and their result.

use client::broker::Broker;
use client::target::Target;
use client::{STREAM, consumers};
use uuid::Uuid;

/// The methods of a `DevMesh` that the shop's demo needs. The shop cannot name that type, because `dev` imports the shop's demo data.
#[cfg_attr(not(feature = "shop"), expect(dead_code, reason = "only the shop calls these methods"))]
pub(crate) trait DemoMesh: Sync {
    fn target(&self) -> Target;
    /// Suspends a service until the value is dropped.
    fn hold(&self, service: &str) -> impl Send;
    fn mails(&self) -> anyhow::Result<usize>;
}

pub(crate) struct DemoRun<R> {
    pub(crate) report: R,
    /// Whether every flow ended as it should.
    pub(crate) passed: bool,
    pub(crate) flows: Vec<Uuid>,
    /// The flow to capture and replay.
    pub(crate) to_replay: Option<Uuid>,
}

/// Succeeds if every service has handled all its events, and else says which has not.
pub(crate) async fn all_handled(broker: &Broker) -> Result<(), String> {
    let consumers = consumers::infos(broker, STREAM).await.map_err(|error| format!("{error:#}"))?;
    let busy = consumers.iter().find(|consumer| consumer.durable_name().is_some() && consumer.backlog() > 0);
    busy.map_or(Ok(()), |consumer| Err(format!("{} is at work", consumer.name)))
}
