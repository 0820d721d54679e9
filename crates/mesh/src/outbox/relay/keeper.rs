//! Renews the relay's leases in a separate task, so that a slow round cannot make them expire.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::leases::{self, Lease};
use crate::base::clock::jittered;
use crate::base::context::ServiceContext;
use crate::postgres::relay_pool::RelayPool;

/// How often leases are renewed and rebalanced.
const RENEWAL: Duration = Duration::from_secs(3);

/// The renewal interval while a group is being handed over, until its rows in flight are moved. Also the minimum interval while
/// another relay's lease is about to expire.
const HAND_OVER: Duration = Duration::from_millis(250);

/// The leases that this relay holds, as of the last renewal.
#[derive(Debug, Clone, Default)]
pub(super) struct HeldLeases {
    pub(super) leases: Vec<Lease>,
    /// Nothing may be published after this instant. `None` before the first renewal.
    pub(super) deadline: Option<Instant>,
    /// Grows with every renewal.
    pub(super) renewal: u64,
}

/// The state shared by the relay and its lease keeper.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) held: watch::Sender<HeldLeases>,
    work: Mutex<Work>,
    renew_now: Notify,
}

/// The relay's current work, as reported to the keeper.
#[derive(Debug, Clone, Default)]
struct Work {
    /// The renewal that the relay has applied. It reads only from that renewal's groups.
    followed: u64,
    /// Groups with rows in flight.
    busy: HashSet<i16>,
}

impl Shared {
    /// Reports which renewal the relay has applied, and which groups have rows in flight.
    pub(super) fn report(&self, followed: u64, busy: HashSet<i16>) {
        if let Ok(mut work) = self.work.lock() {
            *work = Work { followed, busy };
        }
    }

    /// Requests an early renewal, because the relay may have lost its leases.
    pub(super) fn doubt(&self) {
        self.renew_now.notify_one();
    }

    /// Whether the relay is done with a group that it must release: it has applied that renewal, and no rows are in flight.
    fn has_left(&self, group: i16) -> bool {
        let held = self.held.borrow();
        let is_withdrawn = held.leases.iter().all(|lease| lease.bucket_group != group);
        is_withdrawn && self.work.lock().is_ok_and(|work| work.followed == held.renewal && !work.busy.contains(&group))
    }
}

/// Renews the leases until `stop` is cancelled, then releases them. While JetStream is [silent](crate::nats::Broker::silence),
/// they are left to expire, so that a replica which can publish takes them.
pub(super) async fn keep(
    pool: RelayPool,
    context: Arc<ServiceContext>,
    shared: Arc<Shared>,
    mut silence: watch::Receiver<bool>,
    stop: CancellationToken,
) {
    let owner = context.instance;
    let label = format!("{}@{} pid {}", context.name, context.build, std::process::id());
    let mut is_reachable = true;
    while !stop.is_cancelled() {
        if *silence.borrow_and_update() {
            tracing::warn!("JetStream does not answer, so the relay stops renewing its leases");
            shared.held.send_modify(|held| *held = HeldLeases { renewal: held.renewal + 1, ..HeldLeases::default() });
            stop.run_until_cancelled(silence.wait_for(|is_silent| !is_silent)).await;
            continue;
        }
        let mut pause = RENEWAL;
        let renewal = async {
            let mut connection = pool.take().await?;
            let renewal = leases::renew(&mut connection, &context, &label, |group| shared.has_left(group)).await?;
            pool.keep(connection);
            Ok::<_, sqlx::Error>(renewal)
        };
        let renewal = context.links.bound(renewal).await;
        if is_reachable && renewal.is_err() {
            // Perhaps only the kept connection was lost.
            pause = Duration::ZERO;
        }
        is_reachable = renewal.is_ok();
        match renewal {
            Ok(renewal) => {
                if renewal.is_leaving {
                    pause = HAND_OVER;
                } else if let Some(free) = renewal.next_free {
                    pause = pause.min(free.max(HAND_OVER));
                }
                shared.held.send_modify(|held| {
                    held.leases = renewal.leases;
                    held.deadline = Some(renewal.deadline);
                    held.renewal += 1;
                });
            }
            Err(error) => tracing::warn!(%error, "the relay's leases could not be renewed"),
        }
        tokio::select! {
            () = tokio::time::sleep(jittered(pause, &*context.clock)) => {}
            () = shared.renew_now.notified() => {}
            Ok(()) = silence.changed() => {}
            () = stop.cancelled() => {}
        }
    }
    shared.held.send_modify(|held| held.leases.clear());
    // Skip resigning if the database has just been unreachable: it would only delay the shutdown.
    let resigning = async { leases::resign(&mut *pool.take().await?, owner).await };
    if is_reachable && let Err(error) = resigning.await {
        tracing::warn!(%error, "the relay's leases could not be released; they will expire");
    }
}
