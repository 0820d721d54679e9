//! Injects faults into the broker and its store.

use std::collections::BTreeSet;
use std::time::Duration;

use acceptance::checker::Stored;
use acceptance::shop::Forged;
use anyhow::{Context, Result, anyhow, ensure};
use async_nats::jetstream::consumer::{Config, FromConsumer, pull};
use async_nats::jetstream::context::{DeleteStreamError, DeleteStreamErrorKind};
use async_nats::jetstream::stream::{self, Stream};
use async_nats::jetstream::{self, ErrorCode};
use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use sagamesh_testkit::{StoreCopy, wait};

use super::run::{Run, hold};
use crate::dice::SeededRng;
use crate::schedule::Service;

pub(super) const STREAM: &str = "EVT";
/// The name of the lock that every fault of a nats-server or its store holds.
pub(super) const BROKER: &str = "nats-server";
/// How long after the last fault the services may take to republish lost events, with other shops on the same two cores. The
/// actual time is reported.
const RESTORED_LIMIT: Duration = Duration::from_secs(120);
/// How long an election may take, with other shops on the same two cores.
const READABLE_LIMIT: Duration = Duration::from_secs(60);
/// The fewest events that a rollback must lose, because losing none would prove nothing.
const LOST_MIN: u64 = 10;
/// Mixed into the seed, so that the choice of duplicates is independent of the choice of faults.
const REPEATS: u64 = 0x4e9e_0000_0000_0000;

impl Run<'_> {
    pub(super) async fn kill_broker(&self, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let broker = self.shop.servers().broker();
        broker.kill9().await;
        hold(millis).await;
        broker.restart().await
    }

    pub(super) async fn restart_broker(&self) -> Result<()> {
        let _held = self.lock(BROKER).await;
        self.restart_nodes().await
    }

    async fn restart_nodes(&self) -> Result<()> {
        let broker = self.shop.servers().broker();
        for node in broker.nodes() {
            node.restart().await?;
            broker.ready().await?;
        }
        Ok(())
    }

    /// Stores duplicates of random events, alternately with a new message id and with none.
    pub(super) async fn store_again(&self, copies: u32) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let stored = self.published_events().await?;
        let events: Vec<&Stored> = stored.iter().collect();
        let mut dice = SeededRng::new(self.schedule.seed ^ REPEATS);
        for turn in 0..copies {
            if events.is_empty() {
                break;
            }
            let again = Forged::again(dice.pick(&events));
            if turn % 2 == 0 {
                self.shop.store(&again, &self.shop.next_key()).await?;
            } else {
                self.shop.store_copies(&again, 1).await?;
            }
        }
        Ok(())
    }

    /// Stores many duplicates of one event, as fast as the server accepts them.
    pub(super) async fn store_burst(&self, copies: usize) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let stored = self.published_events().await?;
        let events: Vec<&Stored> = stored.iter().collect();
        ensure!(!events.is_empty(), "there is no event to duplicate yet");
        let event = SeededRng::new(self.schedule.seed ^ REPEATS).pick(&events);
        self.shop.store_copies(&Forged::again(event), copies).await
    }

    /// The events that services have published so far.
    async fn published_events(&self) -> Result<Vec<Stored>> {
        let mut stored = self.readable().await?;
        let expected = self.shop.expected();
        stored.retain(|stored| !expected.forged.contains(&stored.sequence));
        Ok(stored)
    }

    pub(super) async fn recreate_durable(&self, service: Service) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let stream = jetstream::new(self.shop.nats().admin().await?).get_stream(STREAM).await?;
        let name = service.of_shop().name();
        let config = stream.consumer_info(name).await.context("read the durable consumer")?.config;
        stream.delete_consumer(name).await?;
        declare(&stream, config).await
    }

    /// Rolls the store back to a copy from `millis` earlier.
    pub(super) async fn roll_back(&self, millis: u64) -> Result<()> {
        let _held = self.lock(BROKER).await;
        let broker = self.shop.servers().broker();
        // Stop all nodes at once: the copies form one history only if no node was ahead of the others.
        broker.term().await?;
        let copies = try_join_all(broker.nodes().iter().map(StoreCopy::take)).await?;
        broker.restart().await?;
        hold(millis).await;
        self.something_to_lose().await?;
        self.without_broker(async {
            self.remember().await?;
            broker.term().await?;
            for (copy, node) in copies.iter().zip(broker.nodes()) {
                copy.put_back(node).await?;
            }
            broker.restart().await
        })
        .await
    }

    /// Waits until services publish events again, which takes a moment after a broker restart.
    pub(super) async fn something_to_lose(&self) -> Result<()> {
        let stream = jetstream::new(self.shop.nats().admin().await?).get_stream(STREAM).await?;
        let before = stream.cached_info().state.messages;
        wait::until("services to publish events again", READABLE_LIMIT, || async {
            let now = stream.get_info().await.map_err(|error| error.to_string())?.state.messages;
            if now >= before + LOST_MIN { Ok(()) } else { Err(format!("{before} messages became {now}")) }
        })
        .await?;
        Ok(())
    }

    pub(super) async fn recreate_stream(&self) -> Result<()> {
        let _held = self.lock(BROKER).await;
        self.without_broker(async {
            self.remember().await?;
            let jetstream = jetstream::new(self.shop.nats().admin().await?);
            let (config, durables) = retry("the stream's configuration", || declared(&jetstream)).await?;
            retry("the stream to be deleted", || async {
                match jetstream.delete_stream(STREAM).await {
                    // An earlier attempt deleted the stream, and its response was lost.
                    Err(error) if is_missing(&error) => Ok(()),
                    deleted => Ok(deleted.map(drop)?),
                }
            })
            .await?;
            retry("the stream to be recreated", || async {
                let stream = jetstream.create_stream(&config).await?;
                for durable in &durables {
                    declare(&stream, durable.clone()).await?;
                }
                Ok(())
            })
            .await
        })
        .await
    }

    /// Deletes random events, consumed or not, as an operator could. Then requests a reconcile, because nothing else detects
    /// such a gap.
    pub(super) async fn delete_events(&self, events: u32) -> Result<()> {
        const ASK: &str = "update mesh.reconcile_state set requested_at = clock_timestamp()";
        let _held = self.lock(BROKER).await;
        let stored = self.published_events().await?;
        let mut there: Vec<_> = stored.iter().map(|event| event.sequence).collect();
        self.shop.expected().before_loss.extend(stored);
        let stream = jetstream::new(self.shop.nats().admin().await?).get_stream(STREAM).await?;
        let mut dice = SeededRng::new(self.schedule.seed ^ REPEATS);
        for _ in 0..events {
            if there.is_empty() {
                break;
            }
            let one = dice.pick(&there);
            there.retain(|at| *at != one);
            stream.delete_message(one).await.context("delete a message")?;
        }
        // Restart to clear the deduplication window, which would drop the republished events for two minutes. After a restart
        // the server remembers only the messages that it still has.
        self.restart_nodes().await?;
        for service in Service::ALL {
            self.shop.servers().execute(service.of_shop(), ASK.to_owned()).await?;
        }
        Ok(())
    }

    /// Waits until every lost event is back in the stream.
    pub(super) async fn restored(&self) -> Result<()> {
        let lost: BTreeSet<_> = self.shop.expected().before_loss.iter().filter_map(Stored::id).collect();
        if lost.is_empty() {
            return Ok(());
        }
        let poll = || async {
            let now = self.shop.stream().await.map_err(|error| format!("{error:#}"))?;
            let there: BTreeSet<_> = now.iter().filter_map(Stored::id).collect();
            let missing = lost.difference(&there).count();
            if missing == 0 { Ok(()) } else { Err(format!("{missing} of {} events are missing", lost.len())) }
        };
        Ok(wait::until("the lost events to be republished", RESTORED_LIMIT, poll).await?)
    }

    /// Records the stream's contents before they are lost. No service may be able to publish at this point.
    pub(super) async fn remember(&self) -> Result<()> {
        let stream = self.readable().await?;
        self.shop.expected().before_loss.extend(stream);
        // The notifications service keeps its state in the same store. A mail that had waited for its recipient is repeated
        // twice: once with the waiting mails, and once for its own event.
        self.mails_may_repeat();
        self.mails_may_repeat();
        Ok(())
    }

    /// Reads the stream, with retries: after the previous fault, a cluster may not have a stream leader yet.
    async fn readable(&self) -> Result<Vec<Stored>> {
        let stream = wait::until("the stream to be readable", READABLE_LIMIT, || async {
            self.shop.stream().await.map_err(|error| format!("{error:#}"))
        });
        Ok(stream.await?)
    }
}

/// Retries a request until it succeeds, because servers do not respond during a leader election.
pub(super) async fn retry<T>(what: &str, ask: impl AsyncFn() -> Result<T>) -> Result<T> {
    let asked = wait::until(what, READABLE_LIMIT, || async { ask().await.map_err(|error| format!("{error:#}")) });
    Ok(asked.await?)
}

/// Reads the configuration of the stream and of its durable consumers.
async fn declared(jetstream: &jetstream::Context) -> Result<(stream::Config, Vec<Config>)> {
    let stream = jetstream.get_stream(STREAM).await?;
    let mut durables = Vec::new();
    let mut names = stream.consumer_names();
    while let Some(name) = names.try_next().await? {
        durables.push(stream.consumer_info(name).await?.config);
    }
    Ok((stream.cached_info().config.clone(), durables))
}

fn is_missing(error: &DeleteStreamError) -> bool {
    matches!(error.kind(), DeleteStreamErrorKind::JetStream(error) if error.error_code() == ErrorCode::STREAM_NOT_FOUND)
}

/// Creates or updates a durable consumer.
pub(super) async fn declare(stream: &Stream, durable: Config) -> Result<()> {
    let durable = pull::Config::try_from_consumer_config(durable).map_err(|error| anyhow!(error))?;
    stream.create_consumer(durable).await.context("create the durable consumer")?;
    Ok(())
}
