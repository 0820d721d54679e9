//! Injects the faults that fill a service's pool with requests: more clients than it can answer, and clients for a locked row.
//!
//! The clients restock SKUs that no order uses, at inventory, which every shop can do.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use acceptance::checker::Check;
use acceptance::shop::{self, Method, Request, Shop};
use anyhow::{Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use rig::open_loop::{self, Attempt, Client};
use serde_json::json;
use sqlx::{Connection, PgConnection};
use tokio::time::Instant;

use super::run::{Run, hold};
use crate::schedule::Service;

const INVENTORY: shop::Service = shop::Service::Inventory;
/// The name of the lock that both faults hold, because they use the same rows.
const ROWS: &str = "spare stock";
/// So many SKUs that concurrent requests rarely wait for the same row.
const SKUS: i64 = 64;
/// Makes each restock wait a second in the database, so that the capacity does not depend on the processor.
const SLOW_DOWN: &str = "
    create function slow_restock() returns trigger language plpgsql as $$ begin perform pg_sleep(1); return new; end $$;
    create trigger slow_restock before update on stock for each row when (new.sku like 'spare-%')
    execute function slow_restock()";
const SPEED_UP: &str = "drop function slow_restock cascade";
/// The slow restocks per second that two replicas can answer. Requests get four of each one's five connections.
const CAPACITY: f64 = 2.0 * 4.0;
const LOCKED_SKU: &str = "spare-0";
const LOCK: &str = "begin; select from stock where sku = 'spare-0' for update";
/// The clients per second that ask for the locked row. Without a lock timeout, they take every connection within three seconds.
const LOCKED_RATE: f64 = 4.0;
/// The clients per second that show whether the service has recovered.
const PROBE_RATE: f64 = 2.0;
/// Five seconds to recover, and the time that the probing clients need to show it.
const ANSWERS_WITHIN: Duration =
    Duration::from_secs(5 + open_loop::STEADY_SECONDS as u64).saturating_add(open_loop::TIMEOUT);
/// The number of concurrent requests when the clients that gave up come back.
const SETTLED_AT_ONCE: usize = 8;

impl Run<'_> {
    /// Offers four times the capacity. The capacity stays low during the recovery, so that a backlog would still be noticed.
    pub(super) async fn overload(&self, millis: u64) -> Result<()> {
        self.with_spare_stock(async |restocks| {
            self.in_inventory(SLOW_DOWN.to_owned()).await?;
            let recovery = async {
                hold(millis).await;
                self.answers_again("requests are answered after an overload", async || restocks.any().await).await;
            };
            let overload = open_loop::offer(4.0 * CAPACITY, hold(millis), async || restocks.any().await);
            let (clients, ()) = tokio::join!(overload, recovery);
            ensure!(clients.iter().any(|client| client.answered.is_none()), "the load was not an overload");
            self.in_inventory(SPEED_UP.to_owned()).await
        })
        .await
    }

    /// Keeps a row locked for `millis`, and then until requests for other rows have been answered.
    pub(super) async fn lock_row(&self, millis: u64) -> Result<()> {
        self.with_spare_stock(async |restocks| {
            self.exclusively(Service::Inventory, async |_| {
                let mut session = self.inventory_session().await?;
                sqlx::raw_sql(LOCK).execute(&mut session).await?;
                let locked = async || restocks.of(LOCKED_SKU).await;
                let recoveries = async {
                    hold(millis).await;
                    self.answers_again("other rows are served beside a locked row", async || restocks.any().await)
                        .await;
                    drop(session);
                    self.answers_again("a row is served after its lock ends", &locked).await;
                };
                open_loop::offer(LOCKED_RATE, recoveries, &locked).await;
                Ok(())
            })
            .await
        })
        .await
    }

    async fn answers_again(&self, what: &'static str, client: impl AsyncFn() -> Client) {
        let probe = async { Ok(open_loop::until_recovered(PROBE_RATE, client).await) };
        self.time_recovery(what, Instant::now(), ANSWERS_WITHIN, probe).await;
    }

    /// Creates the SKUs for a fault. Afterwards, checks that each client had exactly one effect, and deletes them.
    async fn with_spare_stock(&self, fault: impl AsyncFnOnce(&Restocks<'_>) -> Result<()>) -> Result<()> {
        const DELETE: &str = "with spare as (delete from stock where sku like 'spare-%' returning on_hand)
                              select sum(on_hand)::bigint from spare";
        let _held = self.lock(ROWS).await;
        let create =
            format!("insert into stock (sku, on_hand) select 'spare-' || n, 0 from generate_series(0, {SKUS}) n");
        self.in_inventory(create).await?;
        let restocks = Restocks { shop: self.shop, clients: Cell::new(0), unanswered: RefCell::default() };
        fault(&restocks).await?;
        let clients = restocks.settle().await?;
        self.exclusively(Service::Inventory, async |_| {
            let added: i64 = sqlx::query_scalar(DELETE).fetch_one(&mut self.inventory_session().await?).await?;
            let violation = (added != clients).then(|| format!("{clients} restocks of one unit added {added} units"));
            self.findings().checks.push(Check::of("retries", usize::try_from(clients)?, violation));
            Ok(())
        })
        .await
    }

    /// Runs SQL at a time when no other fault affects the server.
    async fn in_inventory(&self, sql: String) -> Result<()> {
        self.exclusively(Service::Inventory, async |_| self.shop.servers().execute(INVENTORY, sql).await).await
    }

    async fn inventory_session(&self) -> sqlx::Result<PgConnection> {
        PgConnection::connect(&self.shop.servers().superuser_url(INVENTORY)).await
    }
}

/// The clients of one fault. Each adds one unit to a SKU, under its own idempotency key.
struct Restocks<'a> {
    shop: &'a Shop,
    clients: Cell<i64>,
    /// The requests that may or may not have had their effect, by key.
    unanswered: RefCell<BTreeMap<String, Request>>,
}

impl Restocks<'_> {
    /// Runs a client for the next SKU, which is never the locked one.
    async fn any(&self) -> Client {
        self.of(&format!("spare-{}", 1 + self.clients.get() % SKUS)).await
    }

    async fn of(&self, sku: &str) -> Client {
        let key = self.shop.next_key();
        let request = Request::new(INVENTORY, Method::POST, format!("/stock/{sku}/restocks"));
        let request = request.key(&key).json(&json!({ "quantity": 1 }));
        self.clients.update(|clients| clients + 1);
        self.unanswered.borrow_mut().insert(key.clone(), request.clone());
        let client = Client::run(async || match self.shop.send(&request).await {
            Ok(reply) => Attempt::of(reply.status, reply.header("retry-after").is_some()),
            Err(_) => Attempt::Failed,
        })
        .await;
        if client.answered.is_some() {
            self.unanswered.borrow_mut().remove(&key);
        }
        client
    }

    /// Repeats every unanswered request until it succeeds, and returns the number of clients.
    async fn settle(self) -> Result<i64> {
        let requests = self.unanswered.take();
        let settled = stream::iter(requests.values()).map(async |request| self.shop.settle(request).await?.success());
        settled.buffer_unordered(SETTLED_AT_ONCE).map_ok(drop).try_collect::<()>().await?;
        Ok(self.clients.get())
    }
}
