//! Drives a mesh of real processes one step at a time.
//!
//! A service built on the runtime receives each step over NATS, and its relay publishes as in production. Any other program
//! consumes from the stream, and each step waits until that program has acknowledged everything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use async_nats::jetstream;
use capture::protocol::{Description, Reply, Request};
use capture::state::Sections;
use capture::{Sandbox, Services, StoredEvent};
use client::STREAM;
use client::broker::{Broker, service_error};
use client::jetstream::ConsumerInfo;
use client::message::event_at;
use futures_util::future::try_join_all;
use protocol::endpoint::Endpoint;
use sagamesh_testkit::{Nats, wait};
use tokio::time::Instant;

use crate::replica::Replica;
use crate::start;

const READY_WITHIN: Duration = Duration::from_secs(60);
/// Long enough for all attempts of a handler that times out.
const STEP_WITHIN: Duration = Duration::from_secs(360);
const AT_REST_WITHIN: Duration = Duration::from_secs(30);
/// How long a program that is not stepped may take to publish after it has acknowledged.
const PUBLISHES_WITHIN: Duration = Duration::from_secs(3);

/// A running mesh whose services act only when they are handed a step.
#[derive(Debug)]
pub struct SteppedMesh {
    // The services are dropped before the server that they connect to.
    pub(crate) replicas: Vec<Replica>,
    /// The processes that take no steps: the relay of a program that consumes for itself, or the program behind a sidecar.
    pub(crate) companions: Vec<Replica>,
    /// The superuser's address of each service's database.
    pub(crate) databases: BTreeMap<String, String>,
    /// The services whose database comes from a dump.
    pub(crate) restored: BTreeSet<String>,
    services: Services,
    operator: Broker,
    injector: jetstream::Context,
    /// The last sequence of the stream that was collected.
    collected: u64,
    pub(crate) nats: Nats,
}

impl SteppedMesh {
    /// Waits until every service is ready.
    pub async fn new(
        replicas: Vec<Replica>,
        operator: Broker,
        injector: jetstream::Context,
        nats: Nats,
    ) -> anyhow::Result<Self> {
        let mut mesh = Self {
            replicas,
            companions: Vec::new(),
            databases: BTreeMap::new(),
            restored: BTreeSet::new(),
            services: Services::new(),
            operator,
            injector,
            collected: 0,
            nats,
        };
        let descriptions = try_join_all(mesh.replicas.iter().map(|replica| mesh.ready(replica))).await?;
        mesh.services = mesh.replicas.iter().map(|replica| replica.service().to_owned()).zip(descriptions).collect();
        Ok(mesh)
    }

    /// Waits until a service is ready. Returns its description if it can be stepped, and `None` if it pulls from its consumer
    /// or has none.
    async fn ready(&self, replica: &Replica) -> anyhow::Result<Option<Description>> {
        let name = replica.service();
        let begun = Instant::now();
        let ready = wait::until(name, READY_WITHIN, || async {
            if let Some(status) = replica.process().exit_status() {
                return Ok(Err(anyhow::anyhow!("{name} ended with {status}:\n{}", replica.recent_log())));
            }
            match self.request(name, &Request::Describe).await {
                Ok(Reply::Described(description)) => return Ok(Ok(Some(description))),
                Ok(other) => return Ok(Err(anyhow::anyhow!("{name} replied {other:?}"))),
                Err(error) if replica.is_on_runtime() => return Err(format!("{error:#}")),
                Err(_) => {}
            }
            match self.consumer(name).await {
                Ok(Some(consumer)) if consumer.num_waiting != 0 => Ok(Ok(None)),
                Ok(None) if begun.elapsed() > PUBLISHES_WITHIN => Ok(Ok(None)),
                _ => Err("it neither takes steps nor pulls from its consumer".to_owned()),
            }
        });
        ready.await.map_err(|late| anyhow::anyhow!("{late}:\n{}", replica.recent_log()))?
    }

    /// As [`Sandbox::ask`], but two requests can be under way at once.
    pub async fn send(&self, service: &str, request: Request) -> anyhow::Result<Reply> {
        let replica = self.replica(service)?;
        let process = replica.process();
        tokio::select! {
            reply = self.request(service, &request) => reply.with_context(|| format!("{service} does not answer")),
            Ok(status) = process.wait_exit(STEP_WITHIN) => {
                anyhow::bail!("{service} ended with {status}:\n{}", replica.recent_log())
            }
        }
    }

    /// Replaces the process that has a service's own code, and with it all that the service has cached.
    pub(crate) async fn restart(&mut self, service: &str) -> anyhow::Result<()> {
        let Some(program) = self.companions.iter().find(|it| it.service() == service && !it.plan().is_relay) else {
            return self.ask_and_kill(service, Request::Describe, Duration::ZERO).await;
        };
        program.process().kill9().await;
        program.restart()?;
        program.ready(&crate::replica::probes()?).await
    }

    async fn request(&self, service: &str, request: &Request) -> anyhow::Result<Reply> {
        let body = async_nats::Request::new().payload(serde_json::to_vec(request)?.into()).timeout(Some(STEP_WITHIN));
        let reply = self.operator.client.send_request(Endpoint::Replay.subject(service), body).await?;
        service_error(&reply).map_or(Ok(()), Err)?;
        Ok(serde_json::from_slice(&reply.payload)?)
    }

    async fn consumer(&self, service: &str) -> anyhow::Result<Option<ConsumerInfo>> {
        match self.operator.consumer_info(STREAM, service).await {
            Err(error) if error.is_not_found() => Ok(None),
            info => Ok(Some(info?)),
        }
    }

    fn replica(&self, service: &str) -> anyhow::Result<&Replica> {
        self.replicas.iter().find(|replica| replica.service() == service).context("no such service")
    }

    /// Waits until the programs that are not stepped have acknowledged every event in the stream.
    async fn at_rest(&self) -> anyhow::Result<()> {
        for (name, _) in self.services.iter().filter(|(_, description)| description.is_none()) {
            let acknowledged =
                wait::until("its acknowledgements", sagamesh::patience::limit(AT_REST_WITHIN), || async {
                    match self.consumer(name).await.map_err(|error| format!("{error:#}"))? {
                        Some(info) if info.backlog() > 0 => {
                            Err(format!("{} waiting, {} not acknowledged", info.num_pending, info.num_ack_pending))
                        }
                        _ => Ok(()),
                    }
                });
            let replica = self.replica(name)?;
            acknowledged.await.map_err(|late| anyhow::anyhow!("{name}: {late}:\n{}", replica.recent_log()))?;
        }
        Ok(())
    }
}

impl Sandbox for SteppedMesh {
    type Error = anyhow::Error;

    fn services(&self) -> &Services {
        &self.services
    }

    async fn ask(&mut self, service: &str, request: Request) -> anyhow::Result<Reply> {
        let Request::Import(state) = request else { return self.send(service, request).await };
        let mut sections = Sections::of(Some(state));
        if self.restored.contains(service) {
            sections.drop_later_rows();
        }
        let entries = std::mem::take(&mut sections.start);
        if let Some(url) = self.databases.get(service).filter(|_| !entries.is_empty())
            && let Err(error) = start::load(url, entries).await
        {
            return Ok(Reply::Failed(format!("mesh.start: {error:#}")));
        }
        match sections.into_state() {
            Some(state) => self.send(service, Request::Import(state)).await,
            None => Ok(Reply::Done),
        }
    }

    async fn ask_and_kill(&mut self, service: &str, request: Request, after: Duration) -> anyhow::Result<()> {
        let replica = self.replica(service)?;
        // Discard any reply, as a crash would lose an acknowledgement.
        let _ = tokio::time::timeout(after, self.request(service, &request)).await;
        replica.process().kill9().await;
        replica.restart()?;
        // Retry with a timeout: the server may still route a request to the dead process, which never answers.
        let answers = wait::until("the new process", READY_WITHIN, || async {
            let ready = tokio::time::timeout(PUBLISHES_WITHIN, self.ready(replica)).await;
            ready.map_err(|_| "no answer")
        });
        answers.await?.map(drop)
    }

    async fn inject(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        let raw = event.raw();
        let mut headers = async_nats::HeaderMap::new();
        raw.headers.iter().for_each(|(name, value)| headers.append(name.as_str(), value.as_str()));
        let published = self.injector.publish_with_headers(raw.subject.clone(), headers, raw.body.clone().into());
        published.await?.await.with_context(|| format!("cannot publish {}", event.metadata().event_type)).map(drop)
    }

    async fn collect(&mut self, patient: bool) -> anyhow::Result<Vec<StoredEvent>> {
        self.at_rest().await?;
        if patient {
            let next = || async { event_at(&self.operator, self.collected + 1).await.ok().flatten().ok_or("no event") };
            // A timeout is not an error: the program may publish nothing.
            let _ = wait::until("an event", PUBLISHES_WITHIN, next).await;
            self.at_rest().await?;
        }
        let mut events = Vec::new();
        while let Some(event) = event_at(&self.operator, self.collected + 1).await? {
            self.collected += 1;
            events.push(
                event.with_context(|| format!("message {} of the sandbox's stream is not an event", self.collected))?,
            );
        }
        Ok(events)
    }
}
