//! A service whose decisions depend on its rows: bills are paid from one wallet, which is filled without an event.

use std::time::Duration;

use envelope::Event;
use sagamesh::clock::{Clock, System};
use sagamesh::config::Config;
use sagamesh::http::{NoBody, Operation, Problem, Reply, RequestHead};
use sagamesh::testing::{Running, message};
use sagamesh::{
    DeferError, Failure, Handled, Progress, Received, Redo, Replay, Service, StoredEvent, Subscriber, Timer, Tx,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::probe::{Answered, Opened, SERVICE, service};
use crate::world::{World, execute};

/// The sum of `effect` is the balance.
pub(super) const BALANCE: &str = "select coalesce(sum(n), 0)::bigint from effect";

/// A bill from another service. A bill for 0 is recorded, but publishes no event.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Billed {
    id: Uuid,
    amount: u32,
}

impl Event for Billed {
    const DOMAIN: &'static str = "billing";
    const NAME: &'static str = "billed";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Declined {
    id: Uuid,
}

impl Event for Declined {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "declined";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// The write is deferred, so that recovery is tested with those too. Other services of these tests have ordinary statements.
async fn book(tx: &mut Tx, key: Uuid, amount: i64) -> Result<(), DeferError> {
    let id = tx.derive_id("entry");
    tx.defer("insert into effect (event_id, key, n) values ($1, $2, $3)").bind(id).bind(key).bind(amount).await
}

struct Pay;

impl Subscriber for Pay {
    type Event = Billed;
    const NAME: &'static str = "pay";

    async fn handle(&self, tx: &mut Tx, received: Received<Billed>) -> Result<Handled, Failure> {
        let Billed { id, amount } = received.event;
        let balance: i64 = sqlx::query_scalar(BALANCE).fetch_one(&mut *tx).await?;
        if balance < amount.into() {
            tx.publish(&Declined { id })?;
            return Ok(Handled::Effect);
        }
        book(tx, id, -i64::from(amount)).await?;
        if amount > 0 {
            tx.publish(&Answered { id, n: amount })?;
        }
        Ok(Handled::Effect)
    }
}

/// Deposits 100, and publishes `Opened`.
struct Open;

impl Operation for Open {
    const NAME: &'static str = "open";
    type Path = ();
    type Body = NoBody;

    async fn execute(&self, tx: &mut Tx, (): (), _: NoBody) -> Result<Reply, Problem> {
        let id = tx.derive_id("thing");
        book(tx, id, 100).await?;
        tx.publish(&Opened { id, n: 100 })?;
        Ok(Reply::ok(&id))
    }

    fn user(&self, _: &RequestHead) -> Result<Option<String>, Problem> {
        Ok(Some("ada".to_owned()))
    }
}

impl Replay for Open {
    type State = ();

    async fn redo(&self, tx: &mut Tx, event: &StoredEvent) -> anyhow::Result<Redo> {
        if event.emitter() != Self::NAME {
            return Ok(Redo::Unknown);
        }
        self.execute(tx, (), NoBody {}).await?.restore(tx);
        Ok(Redo::Done)
    }
}

/// Publishes `Declined` for each id in the table `due`, and records there whether the publish was refused.
struct Expire;

impl Timer for Expire {
    const NAME: &'static str = "expire";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let due = sqlx::query_scalar("select id from due where outcome is null limit 1 for update");
        let Some(id) = due.fetch_optional(&mut *tx).await? else { return Ok(Progress::Idle) };
        let outcome = if tx.publish(&Declined { id }).is_ok() { "fired" } else { "refused" };
        sqlx::query("update due set outcome = $2 where id = $1").bind(id).bind(outcome).execute(&mut *tx).await?;
        Ok(Progress::More)
    }
}

pub(super) fn wallet() -> Service {
    service().subscribe(Pay).post("/open", Open).replay(Open).every(Duration::from_millis(50), Expire)
}

/// Starts the service, and waits for its first checkpoint.
pub(super) async fn start(world: &World) -> Running {
    start_with(world, wallet(), world.config()).await
}

pub(super) async fn start_with(world: &World, service: Service, mut config: Config) -> Running {
    // Every failover replaces all connections, and a new connection costs PostgreSQL more than these tests' statements do.
    config.database_connections_max = 5;
    config.process.concurrency = 3;
    execute(world.pool(), "create table if not exists due (id uuid, outcome text)").await;
    let running = Running::start(service, config).await.unwrap();
    world.until_count("select count(checkpoint) from mesh.history", 1).await;
    running
}

pub(super) async fn deposit(world: &World, amount: u32) {
    let nil = Uuid::nil();
    execute(world.pool(), format!("insert into effect (event_id, key, n) values ('{nil}', '{nil}', {amount})")).await;
}

pub(super) async fn bill(world: &World, key: u128, amount: u32) {
    let id = System.draw_id();
    world.publish(&message(&Billed { id: Uuid::from_u128(key), amount }, id).unwrap(), &id.to_string()).await;
}

/// The status and the body of the answer to `POST /open`.
pub(super) async fn open(running: &Running, key: &str) -> (u16, Value) {
    let request = reqwest::Client::new().post(format!("http://{}/open", running.address()));
    let answer = request.header("idempotency-key", key).send().await.unwrap();
    (answer.status().as_u16(), serde_json::from_str(&answer.text().await.unwrap()).unwrap())
}
