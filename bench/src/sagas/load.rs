//! The load generator, the same for every system.
//!
//! A saga begins with its first request and ends at the commit timestamp of the order's confirmation. PostgreSQL records that
//! moment, so the generator's polling does not affect latency, and no system has to signal completion.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use sagamesh::clock::Clock;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sqlx::PgConnection;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use uuid::Uuid;

use super::books::Books;
use super::cpu::{GENERATOR, POSTGRES, Part, Usage};
use super::phase::{Phase, Tally};
use super::system::{Ingress, System};
use crate::cores::Idle;
use crate::orders::{self, Client, Exchange, Workload};

/// The trial fails if no order is confirmed for this long, or the system is still busy this long after the last confirmation.
const STALL: Duration = Duration::from_secs(90);
/// The interval for polling open orders or a busy system.
const POLL: Duration = Duration::from_millis(50);
/// Each poll looks up only this many of the oldest open orders, so that a backlog does not make polling more expensive.
const LOOKED_UP: usize = 512;
/// CPU time is counted for this long after a phase, for work that a system defers.
const AFTERMATH: Duration = Duration::from_millis(500);

const SETTLED: &str = "
    select order_id, status, extract(epoch from pg_xact_commit_timestamp(xmin))::float8
    from orders where order_id = any($1) and status <> 'pending'";

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Pace {
    /// Closed loop: this many sagas between request and confirmation. A refused request is retried until the phase ends.
    InFlight(usize),
    /// Open loop: this many sagas per second, regardless of earlier ones. A refused request is retried.
    PerSecond(f64),
}

impl fmt::Display for Pace {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InFlight(count) => write!(out, "{count} in flight"),
            Self::PerSecond(rate) => write!(out, "{rate}/s"),
        }
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) pace: Pace,
    pub(super) seconds: f64,
}

impl Step {
    /// Enough sagas are in flight to open every connection and to run the code of batches.
    pub(super) fn warm_up(seconds: u32) -> Self {
        Self { pace: Pace::InFlight(32), seconds: seconds.into() }
    }
}

/// A request that has received its final response.
struct Answered {
    number: u64,
    /// Seconds since the epoch, at the first try.
    begun: f64,
    /// None for a dropped request.
    order_id: Option<Uuid>,
    exchange: Exchange,
    /// The request's slot in a closed loop, released on drop.
    _slot: Option<OwnedSemaphorePermit>,
}

type Answers = UnboundedSender<anyhow::Result<Answered>>;

pub(super) struct Generator<'a, S> {
    system: &'a S,
    sender: Sender,
    orders: PgConnection,
    parts: Vec<Part>,
    /// The numbers of all orders that were accepted and confirmed so far.
    confirmed: Vec<u64>,
}

struct Sender {
    client: Client,
    ingress: Ingress,
    workload: Workload,
    sent: u64,
}

impl<'a, S: System> Generator<'a, S> {
    pub(super) async fn new(system: &'a S, workload: Workload) -> anyhow::Result<Self> {
        let mut orders = system.databases().connect("orders").await?;
        // The look-up is planned while the table is empty, and has to stay cheap when it is not.
        sqlx::raw_sql("set enable_seqscan = off").execute(&mut orders).await?;
        let backend: i32 = sqlx::query_scalar("select pg_backend_pid()").fetch_one(&mut orders).await?;
        let own = [std::process::id(), u32::try_from(backend)?].map(|pid| Part::new(GENERATOR, pid));
        let postgres = Part::new(POSTGRES, system.databases().server.pid());
        let parts = system.parts().into_iter().chain(own).chain([postgres]).collect();
        let sender = Sender { client: Client::new()?, ingress: system.ingress(), workload, sent: 0 };
        Ok(Self { system, sender, orders, parts, confirmed: Vec::new() })
    }

    /// Offers the load, and waits until the system has finished everything that it accepted.
    pub(super) async fn run(&mut self, step: Step) -> anyhow::Result<Phase> {
        let usage = Usage::now(&self.parts)?;
        let begun = wall_clock();
        let (answers, answered) = mpsc::unbounded_channel();
        let sender = &mut self.sender;
        let offered = async move {
            let idle = Idle::now()?;
            sender.offer(step, answers).await?;
            idle.percent()
        };
        let (idle, mut tally) =
            tokio::try_join!(offered, watch(&mut self.orders, step, answered, &mut self.confirmed))?;
        let confirmed = Instant::now();
        loop {
            let asked = wall_clock();
            if !self.system.is_busy(self.confirmed.len()).await? {
                break;
            }
            tally.ended = asked;
            ensure!(confirmed.elapsed() < STALL, "still busy {STALL:?} after the last confirmation");
            sleep(POLL).await;
        }
        sleep(AFTERMATH).await;
        Ok(Phase { idle, ..tally.phase(begun, step.seconds, usage.elapsed(&self.parts)?)? })
    }

    /// Checks the balances and the stock against all orders so far, and returns the number of those.
    pub(super) async fn check_books(&self) -> anyhow::Result<usize> {
        Books::read(self.system.databases()).await?.check(self.sender.workload, &self.confirmed)?;
        Ok(self.confirmed.len())
    }
}

impl Sender {
    async fn offer(&mut self, Step { pace, seconds }: Step, answers: Answers) -> anyhow::Result<()> {
        let begun = Instant::now();
        let rate = match pace {
            Pace::PerSecond(rate) => rate,
            Pace::InFlight(count) => {
                let slots = Arc::new(Semaphore::new(count));
                let end = begun + Duration::from_secs_f64(seconds);
                while Instant::now() < end
                    && let Ok(slot) = timeout_at(end, Arc::clone(&slots).acquire_owned()).await
                {
                    self.send(Some(end), Some(slot?), answers.clone());
                }
                return Ok(());
            }
        };
        for turn in 0..(rate * seconds).ceil() as u64 {
            sleep_until(begun + Duration::from_secs_f64(turn as f64 / rate)).await;
            self.send(None, None, answers.clone());
        }
        Ok(())
    }

    fn send(&mut self, drop_at: Option<Instant>, slot: Option<OwnedSemaphorePermit>, answers: Answers) {
        // Time-ordered like the mesh's own ids, which is the best case for the orchestrators' indexes.
        let number = self.sent;
        let key = sagamesh::clock::System.draw_id();
        self.sent += 1;
        let client = self.client.clone();
        let Ingress { url, assigns_ids } = self.ingress.clone();
        let mut order = self.workload.order(number);
        if !assigns_ids {
            order["order_id"] = json!(key);
        }
        let begun = wall_clock();
        let request = async move {
            let mut exchange = client.send(&url, &key.to_string(), &order, drop_at).await?;
            let id = |body: Vec<u8>| if assigns_ids { orders::order_id(&body) } else { Ok(key) };
            let order_id = exchange.accepted.take().map(id).transpose()?;
            anyhow::Ok(Answered { number, begun, order_id, exchange, _slot: slot })
        };
        // The receiver is gone if the phase has failed.
        tokio::spawn(async move { drop(answers.send(request.await)) });
    }
}

/// Follows every answered request to its confirmation.
async fn watch(
    orders: &mut PgConnection,
    step: Step,
    mut answered: UnboundedReceiver<anyhow::Result<Answered>>,
    confirmed: &mut Vec<u64>,
) -> anyhow::Result<Tally> {
    let pause = match step.pace {
        // A slot stays taken until the next poll, so few slots need frequent polls, or the generator would be the bottleneck.
        Pace::InFlight(count) => Duration::from_millis(count as u64 / 5).clamp(POLL / 10, POLL),
        // An open loop does not wait for confirmations, so do not poll while it runs.
        Pace::PerSecond(_) => {
            sleep(Duration::from_secs_f64(step.seconds)).await;
            POLL
        }
    };
    let mut tally = Tally::default();
    let mut progressed = Instant::now();
    let mut open: VecDeque<(Uuid, Answered)> = VecDeque::new();
    while !(answered.is_closed() && answered.is_empty() && open.is_empty()) {
        while let Ok(request) = answered.try_recv() {
            let request = request?;
            tally.answered(&request.exchange);
            open.extend(request.order_id.map(|id| (id, request)));
        }
        let ids: Vec<Uuid> = open.iter().take(LOOKED_UP).map(|(id, _)| *id).collect();
        let ends = confirmations(orders, &ids).await?;
        open.retain(|(id, request)| {
            let Some(end) = ends.get(id) else { return true };
            tally.confirmed(request.begun, *end);
            confirmed.push(request.number);
            progressed = Instant::now();
            false
        });
        ensure!(progressed.elapsed() < STALL, "nothing was confirmed for {STALL:?}; {} orders are open", open.len());
        if ends.len() < LOOKED_UP {
            sleep(pause).await;
        }
    }
    Ok(tally)
}

/// The commit timestamps of those orders that are confirmed, in seconds since the epoch.
async fn confirmations(orders: &mut PgConnection, ids: &[Uuid]) -> anyhow::Result<BTreeMap<Uuid, f64>> {
    let rows: Vec<(Uuid, String, Option<f64>)> = sqlx::query_as(SETTLED).bind(ids).fetch_all(orders).await?;
    let end = |(id, status, committed): (Uuid, String, Option<f64>)| {
        ensure!(status == "confirmed", "order {id} is {status}");
        Ok((id, committed.with_context(|| format!("order {id} has no commit timestamp"))?))
    };
    rows.into_iter().map(end).collect()
}

/// Seconds since the epoch.
#[expect(clippy::disallowed_methods, reason = "compared with commit timestamps, and `Clock` has only milliseconds")]
fn wall_clock() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}
