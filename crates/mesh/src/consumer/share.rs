//! Connects a replica's [`ordering::Share`] to its process and to the broker.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::OptionFuture;
use ordering::catch_up::{self, Read};
use ordering::{Announcement, ConsumerPosition, Health, Lanes, Request, Share};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::Consumer;
use super::catch_up::{CatchUp, position};
use super::message::Pending;
use super::puller::Puller;
use super::pulling::Pull;
use crate::base::context::ServiceContext;
use crate::base::metrics;
use crate::delivery::Inbox;

/// The name under which failed reads are reported.
const CATCH_UP_TASK: &str = "catch_up";

const _: () = assert!(ordering::BUCKETS == envelope::BUCKETS as usize);

/// The answer to a [`Request`].
enum Answer<Context> {
    Located(ConsumerPosition),
    Read(Read<Pending<Context>>),
}

/// This process as one of its service's replicas.
pub(super) struct Replica<I: Inbox> {
    pub(super) share: Share<Pending<I::Context>>,
    context: Arc<ServiceContext>,
    catch_up: Arc<CatchUp<I>>,
    request: Option<AbortOnDropHandle<anyhow::Result<Answer<I::Context>>>>,
    /// How often the database had been restarted or replaced at the last update.
    database_changes: u64,
}

impl<I: Inbox> Replica<I> {
    pub(super) fn receive(&mut self, announcement: &[u8]) {
        // An empty message only tests a permission.
        if let Ok(announcement) = serde_json::from_slice::<Announcement>(announcement) {
            self.share.receive(&announcement);
        }
    }

    /// Waits until the share needs an update. Nothing is lost when the wait is cancelled.
    pub(super) async fn changed(&mut self, lanes: &mut Lanes<Pending<I::Context>>) {
        let answer = tokio::select! {
            () = sleep_until(self.share.due_at().into()) => return,
            Some(answer) = OptionFuture::from(self.request.as_mut()) => answer,
        };
        self.request = None;
        let now = Instant::now().into_std();
        match self.context.background.record(CATCH_UP_TASK, answer.unwrap_or_else(|panic| Err(panic.into()))) {
            None => self.share.failed(lanes, now),
            Some(Answer::Located(position)) => self.share.located(position, lanes, now),
            Some(Answer::Read(read)) => {
                let undelivered = self.share.caught_up(read, lanes);
                let number = self.share.latest_number();
                let catch_up = Arc::clone(&self.catch_up);
                // A nak that is not sent only leaves its message in the window until `ack_wait` has passed.
                tokio::spawn(async move { catch_up.ask_for_redelivery(undelivered, number).await });
            }
        }
    }

    fn ask(&mut self, request: Request) {
        let catch_up = Arc::clone(&self.catch_up);
        self.request = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            Ok(match request {
                Request::Locate => Answer::Located(position(&catch_up.info().await?.delivered)),
                Request::Read(missing) => Answer::Read(catch_up::read(&*catch_up, missing).await?),
            })
        })));
    }
}

impl<I: Inbox> Consumer<I> {
    /// Keeps, starts or ends this replica's share of the buckets, as the new pull requires.
    pub(super) fn resume_share(&mut self, puller: &Puller) {
        let info = puller.consumer.cached_info();
        let now = Instant::now().into_std();
        let context = Arc::clone(&self.delivery.context);
        match (&mut self.replica, puller.peers.is_some()) {
            (Some(replica), true) => replica.share.resume(position(&info.delivered), now),
            (None, true) => {
                let broker = Arc::clone(&self.broker);
                let inbox = self.delivery.inbox.clone();
                let registry = self.registry.clone();
                let declared = self.declarations.subscribe();
                self.replica = Some(Replica {
                    share: Share::new(context.instance, position(&info.delivered), info.num_waiting > 0, now),
                    catch_up: Arc::new(CatchUp { name: self.name, broker, inbox, registry, declared }),
                    request: None,
                    database_changes: context.history.changes(),
                    context,
                });
            }
            (Some(_), false) => {
                self.replica = None;
                metrics::consumer_buckets(0);
            }
            (None, false) => {}
        }
    }

    /// Takes over and releases buckets, and tells the other replicas.
    pub(super) async fn update_share(&mut self, is_stopping: bool) {
        let Some(replica) = &mut self.replica else { return };
        let context = &self.delivery.context;
        let buckets_before = replica.share.buckets();
        let changes = context.history.changes();
        // A sidecar whose program has never worked would only hold up the keys that it took from a working replica.
        let stays_out =
            context.awaits_program.load(Ordering::Relaxed) && buckets_before == 0 && replica.share.has_available_peer();
        let health = Health {
            can_work: !is_stopping && !stays_out && context.history.is_verified() && !context.links.is_unavailable(),
            // Without a database, the claims that a replica left behind would each cost an attempt.
            is_cut_off: I::SHARES && self.gate.is_outage_lasting(),
            is_database_new: std::mem::replace(&mut replica.database_changes, changes) != changes,
        };
        let running = self.workers.in_work().map(|message| message.position);
        let update = replica.share.update(&mut self.lanes, running, health, Instant::now().into_std());
        let buckets = replica.share.buckets();
        if buckets != buckets_before {
            tracing::info!(buckets, "this replica's share of the keys has changed");
            metrics::consumer_buckets(buckets as u64);
        }
        for pending in update.released {
            for (subscriber, _) in &pending.open {
                context.ops.settled(pending.incoming.id(), subscriber.name());
            }
        }
        if let Some(request) = update.request {
            replica.ask(request);
        }
        if let Pull::Open(puller) = &self.pull
            && let Some(peers) = &puller.peers
            && let Some(Ok(announcement)) = update.announcement.as_ref().map(serde_json::to_vec)
        {
            peers.announce(announcement).await;
        }
    }
}
