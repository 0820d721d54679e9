//! Either store, with what a scenario needs to run a service on it and to look into it.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use async_nats::jetstream;
use mesh::testing::{Running, RunningKv, message};
use mesh::{Failure, Handled, KvService, Received, Service, Subscriber};
use serde_json::json;
use testkit::{Nats, wait};
use uuid::Uuid;

use super::asking::Operator;
use super::postgres::effects;
use crate::crash::Replica;
use crate::kv;
use crate::kv::probe::SendNote;
use crate::kv::world::KvWorld;
use crate::probe::{self, AnswerOpened, Opened, SERVICE, opened};
use crate::world::{PATIENCE, World, execute, publish, until_open};

#[derive(Clone, Copy)]
pub(crate) enum Store<'a> {
    Postgres(&'a World),
    Buckets(&'a KvWorld),
}

/// A running service.
pub(super) enum Process {
    Postgres(Running),
    Buckets(RunningKv),
}

impl Process {
    pub(super) async fn stop(self) {
        match self {
            Self::Postgres(running) => running.stop().await.unwrap(),
            Self::Buckets(running) => running.stop().await.unwrap(),
        }
    }
}

/// Another subscriber of the same event, which counts its runs.
#[derive(Debug, Clone, Default)]
pub(super) struct Witness(pub(super) Arc<AtomicU32>);

impl<Context: Send> Subscriber<Context> for Witness {
    type Event = Opened;
    const NAME: &'static str = "witness";

    async fn handle(&self, _: &mut Context, _: Received<Opened>) -> Result<Handled, Failure> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Ok(Handled::NoEffect("watching"))
    }
}

/// The id of event `n` of a key.
pub(crate) fn id(key: u128, n: u32) -> Uuid {
    Uuid::from_u128(key << 32 | u128::from(n))
}

impl<'a> Store<'a> {
    fn nats(self) -> &'a Nats {
        match self {
            Self::Postgres(world) => &world.nats,
            Self::Buckets(world) => &world.nats,
        }
    }

    async fn jetstream(self) -> jetstream::Context {
        jetstream::new(self.nats().admin().await.unwrap())
    }

    pub(super) async fn operator(self) -> Operator {
        Operator::on(self.nats()).await
    }

    /// The name under which the scripted subscriber runs.
    pub(super) fn subscriber(self) -> &'static str {
        match self {
            Self::Postgres(_) => AnswerOpened::NAME,
            Self::Buckets(_) => SendNote::NAME,
        }
    }

    pub(super) async fn run(self, subscriber: &AnswerOpened) -> Process {
        self.run_with(Some(subscriber.clone()), None).await
    }

    pub(super) async fn run_with(self, scripted: Option<AnswerOpened>, witness: Option<Witness>) -> Process {
        match self {
            Self::Postgres(world) => {
                let service = scripted.into_iter().fold(probe::service(), Service::subscribe);
                Process::Postgres(world.run(witness.into_iter().fold(service, Service::subscribe)).await)
            }
            Self::Buckets(world) => {
                let service = scripted.map_or_else(|| Service::without_database(SERVICE, "test"), kv::probe::service);
                Process::Buckets(world.run(witness.into_iter().fold(service, KvService::subscribe)).await)
            }
        }
    }

    pub(super) async fn run_doomed(self, subscriber: AnswerOpened) -> Replica {
        match self {
            Self::Postgres(world) => Replica::start(probe::service().subscribe(subscriber), world.config()).await,
            Self::Buckets(world) => world.run_doomed(subscriber).await,
        }
    }

    /// Runs the service until these events are handled or dead-lettered. The subscriber's entries begin after that.
    pub(super) async fn run_until_dead_lettered(
        self,
        subscriber: &AnswerOpened,
        events: &[(u128, u32)],
        letters: usize,
    ) -> Process {
        let running = self.run(subscriber).await;
        self.deliver(events).await;
        assert_eq!(self.left().await, letters);
        subscriber.clear_entries();
        running
    }

    /// Publishes one event for each `(key, n)`.
    pub(crate) async fn publish(self, events: &[(u128, u32)]) {
        let jetstream = self.jetstream().await;
        for &(key, n) in events {
            publish(&jetstream, &message(&opened(key, n), id(key, n)).unwrap(), &format!("{key}-{n}")).await;
        }
    }

    /// Publishes events, and waits until they are acknowledged.
    pub(crate) async fn deliver(self, events: &[(u128, u32)]) {
        self.publish(events).await;
        until_open(&self.jetstream().await, 0).await;
    }

    /// Delivers a duplicate of an event.
    pub(super) async fn deliver_again(self, key: u128, n: u32) {
        let jetstream = self.jetstream().await;
        publish(&jetstream, &message(&opened(key, n), id(key, n)).unwrap(), "again").await;
        until_open(&jetstream, 0).await;
    }

    /// The number of stored dead letters that are not discarded.
    pub(super) async fn left(self) -> usize {
        match self {
            Self::Postgres(world) => world
                .count("select count(*) from mesh.dead_letter where state <> 'discarded'")
                .await
                .try_into()
                .unwrap(),
            Self::Buckets(world) => world.letters().await.len(),
        }
    }

    pub(crate) async fn until_left(self, expected: usize) {
        let left = wait::until("the dead letters", PATIENCE, || async {
            let left = self.left().await;
            if left == expected { Ok(()) } else { Err(format!("{left} instead of {expected}")) }
        });
        left.await.unwrap();
    }

    /// Checks a key's committed effects. Without a database every run is an effect, so the entries say all.
    pub(super) async fn assert_committed(self, key: u128, expected: &[i64]) {
        if let Self::Postgres(world) = self {
            assert_eq!(effects(world, key).await, expected, "the effects of key {key}");
        }
    }

    /// Removes the dead letters in the state `dead`, as if they had been settled just as others were parked behind them.
    pub(super) async fn purge_dead(self) {
        match self {
            Self::Postgres(world) => execute(world.pool(), "delete from mesh.dead_letter where state = 'dead'").await,
            Self::Buckets(world) => world.purge_dead().await,
        }
    }

    /// Ends the leases of a crashed process, so that the test need not wait for them.
    pub(super) async fn expire_job_leases(self) {
        match self {
            Self::Postgres(world) => {
                // The lock is granted once the server has rolled back the transaction of the crashed process.
                let expire = "select from mesh.dead_letter for update; update mesh.operation set expires_at = now()";
                execute(world.pool(), expire).await;
            }
            Self::Buckets(world) => {
                for (key, mut job) in world.jobs().await {
                    job["owner"] = json!(null);
                    world.put("dead_probe", &key, &job).await;
                }
            }
        }
    }

    /// Waits until two processes each own a job.
    pub(super) async fn until_two_own_jobs(self) {
        match self {
            Self::Postgres(world) => {
                world.until_count("select count(distinct owner) from mesh.operation where state = 'running'", 2).await;
            }
            Self::Buckets(world) => {
                let owned = wait::until("a job for each replica", PATIENCE, || async {
                    let jobs = world.jobs().await;
                    let owners: HashSet<_> = jobs.iter().filter_map(|(_, job)| job["owner"].as_str()).collect();
                    if owners.len() == 2 { Ok(()) } else { Err(format!("{owners:?}")) }
                });
                owned.await.unwrap();
            }
        }
    }
}
