//! Sends orders at a fixed rate without waiting for earlier ones. A slow shop does not reduce the load until the limit of
//! requests in flight is reached.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cli_base::clock;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::goods::Goods;
use super::mix::{Kind, Mix};
use crate::http::{OutcomeUnknown, Shop};

/// The number of orders, their interval, and the limit of requests in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) orders: u64,
    pub(super) every: Duration,
    pub(super) at_once: usize,
}

/// An order that was placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) order_id: Uuid,
    /// The expected outcome.
    pub(super) meant: Kind,
}

/// A handle to the running sender.
pub(super) struct Sending {
    done: Arc<Done>,
    stop: watch::Sender<bool>,
    finished: watch::Receiver<bool>,
}

/// The results of the requests so far.
#[derive(Debug, Default)]
struct Done {
    sent: Mutex<Vec<Sent>>,
    refused: Mutex<Vec<String>>,
    unknown: Mutex<Vec<String>>,
}

impl Done {
    fn fail(&self, error: &anyhow::Error) {
        let errors = if error.is::<OutcomeUnknown>() { &self.unknown } else { &self.refused };
        errors.lock().unwrap_or_else(PoisonError::into_inner).push(format!("{error:#}"));
    }
}

impl Sending {
    /// Starts sending in a background task.
    pub(super) fn begin(shop: Shop, goods: Goods, mix: Mix, pace: Pace) -> Self {
        let done = Arc::new(Done::default());
        let (stop, stopped) = watch::channel(false);
        let (finished_tx, finished) = watch::channel(false);
        let work = send_all(shop, goods, mix, pace, Arc::clone(&done), stopped);
        tokio::spawn(async move {
            work.await;
            finished_tx.send_replace(true);
        });
        Self { done, stop, finished }
    }

    /// Stops sending new orders.
    pub(super) fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits until every request is answered.
    pub(super) async fn finished(&self) {
        // A closed channel also means that the sender has finished.
        let _ = self.finished.clone().wait_for(|finished| *finished).await;
    }

    /// The orders that were placed so far.
    pub(super) fn sent(&self) -> Vec<Sent> {
        self.done.sent.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The errors of the requests so far that may have been carried out all the same.
    pub(super) fn unknown(&self) -> Vec<String> {
        self.done.unknown.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The errors of the requests so far that have changed nothing.
    pub(super) fn refused(&self) -> Vec<String> {
        self.done.refused.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

async fn send_all(shop: Shop, goods: Goods, mix: Mix, pace: Pace, done: Arc<Done>, mut stopped: watch::Receiver<bool>) {
    let permits = Arc::new(Semaphore::new(pace.at_once));
    let goods = Arc::new(goods);
    let mut due = Instant::now();
    for (number, kind) in (0..pace.orders).zip(mix.kinds()) {
        tokio::select! {
            () = sleep_until(due) => {}
            _ = stopped.wait_for(|stop| *stop) => break,
        }
        due += pace.every;
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { break };
        let shop = shop.clone();
        let goods = Arc::clone(&goods);
        let done = Arc::clone(&done);
        tokio::spawn(async move {
            match place(&shop, &goods, number, kind, &done).await {
                Ok(sent) => done.sent.lock().unwrap_or_else(PoisonError::into_inner).push(sent),
                Err(error) => done.fail(&error.context("an order")),
            }
            drop(permit);
        });
    }
    // All permits are available again once every request is answered.
    let all = u32::try_from(pace.at_once).unwrap_or(u32::MAX);
    let _ = permits.acquire_many(all).await;
}

async fn place(shop: &Shop, goods: &Goods, number: u64, kind: Kind, done: &Done) -> anyhow::Result<Sent> {
    let order = shop.place(&goods.order(number, kind), &clock::draw_id().to_string()).await?;
    let order_id = order.order_id;
    if kind != Kind::Cancelled {
        return Ok(Sent { order_id, meant: kind });
    }
    match shop.cancel(order_id, &clock::draw_id().to_string()).await {
        Ok(()) => Ok(Sent { order_id, meant: Kind::Cancelled }),
        // The order stands either way. If it was confirmed first, the refusal is right.
        Err(error) => {
            if !shop.order(order_id).await.is_ok_and(|order| order.status == "confirmed") {
                done.fail(&error.context("the cancellation of an order that is placed"));
            }
            Ok(Sent { order_id, meant: Kind::Confirmed })
        }
    }
}
