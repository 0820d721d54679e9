//! `Prefer: wait=N` returns the outcome when any replica learns it, and otherwise the usual reply.

use std::net::SocketAddr;
use std::time::Duration;

use mesh::prelude::*;
use mesh::testing::Running;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use uuid::Uuid;

use crate::context::{TENANT, of_tenant};
use crate::probe::{AnswerOpened, Opened, service};
use crate::world::{World, execute};

const ACCEPTED: &str = "select count(*) from mesh.idempotency";

/// Its outcome is the `n` of the key's effect.
struct Ask;

impl Operation for Ask {
    const NAME: &'static str = "ask";
    const SHARES_TRANSACTIONS: bool = true;
    type Path = u32;
    type Body = NoBody;

    fn context(&self, _: &RequestHead) -> Result<FlowContext, Problem> {
        Ok(of_tenant(7))
    }

    async fn execute(&self, _: &mut Tx, n: u32, _: NoBody) -> Result<Reply, Problem> {
        Ok(Reply::accepted(&0).awaiting(opened(n).id))
    }

    async fn outcome(&self, tx: &mut Tx, key: &str) -> Result<Option<Reply>, Problem> {
        assert_eq!(tx.context(TENANT), Ok(7));
        let effect = sqlx::query_scalar("select n from effect where key = $1::uuid").bind(key);
        Ok(effect.fetch_optional(&mut **tx).await?.map(|n: i64| Reply::ok(&n)))
    }
}

fn opened(n: u32) -> Opened {
    Opened { id: Uuid::from_u128(n.into()), n }
}

struct Client(reqwest::Client, SocketAddr);

impl Client {
    /// Starts a replica that consumes nothing, and so learns no outcome itself.
    async fn start(world: &World) -> (Running, Self) {
        let mut config = world.config();
        config.database_connections_max = 4;
        let running = Running::start(service().post("/ask/{n}", Ask), config).await.unwrap();
        let client = Self(reqwest::Client::new(), running.address());
        (running, client)
    }

    /// Returns the status, the body, and the values of the headers that concern waiting.
    fn ask(&self, n: u32, prefer: &str) -> JoinHandle<String> {
        let request =
            self.0.post(format!("http://{}/ask/{n}", self.1)).header("idempotency-key", n).header("prefer", prefer);
        tokio::spawn(async move {
            let response = request.send().await.unwrap();
            let names = ["preference-applied", "idempotency-replayed", "mesh-awaited-key"];
            let values = names.iter().filter_map(|name| response.headers().get(*name)?.to_str().ok());
            let values: String = values.flat_map(|value| [" ", value]).collect();
            format!("{} {}{values}", response.status().as_u16(), response.text().await.unwrap())
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_requests_wait_on_four_connections_for_outcomes_of_another_replica() {
    let world = World::start().await;
    let (running, client) = Client::start(&world).await;
    let mut requests = Vec::new();
    // In waves, because load shedding refuses a thousand transactions at once.
    for wave in 0..5 {
        requests.extend((1..=200).map(|n| client.ask(wave * 200 + n, "wait=60")));
        world.until_count(ACCEPTED, i64::from(wave + 1) * 200).await;
    }
    let whole_pool = futures_util::future::try_join_all((0..4).map(|_| running.mesh().pool().acquire())).await;
    drop(whole_pool.unwrap());
    assert!(requests.iter().all(|request| !request.is_finished()));

    let other = world.run(service().subscribe(AnswerOpened::always())).await;
    other.publish(&(1..=1_000).map(opened).collect::<Vec<_>>()).await.unwrap();
    for (request, n) in requests.into_iter().zip(1..) {
        assert_eq!(request.await.unwrap(), format!("200 {n} wait=60"));
    }
    tokio::try_join!(running.stop(), other.stop()).unwrap();
}

#[tokio::test]
async fn a_wait_ends_with_the_usual_reply_and_a_repeat_gets_an_outcome_that_has_no_event() {
    let world = World::start().await;
    let (running, client) = Client::start(&world).await;
    let (patient, since) = (client.ask(2, "wait=999"), Instant::now());
    assert_eq!(client.ask(1, "wait=1").await.unwrap(), "202 0");
    assert!(since.elapsed() >= Duration::from_secs(1));
    for Opened { id, n } in [opened(1), opened(2)] {
        execute(world.pool(), format!("insert into effect (event_id, key, n) values ('{id}', '{id}', {n})")).await;
    }
    assert_eq!(patient.await.unwrap(), "200 2 wait=60");
    assert_eq!(client.ask(1, "wait=30").await.unwrap(), "200 1 wait=30 true");
    assert_eq!(client.ask(1, "return=minimal").await.unwrap(), "202 0 true");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_failing_outcome_and_a_shutdown_end_the_wait_with_the_usual_reply() {
    let world = World::start().await;
    let ((running, client), since) = (Client::start(&world).await, Instant::now());
    execute(world.pool(), "alter table effect rename to hidden").await;
    assert_eq!(client.ask(1, "wait=60").await.unwrap(), "202 0");
    execute(world.pool(), "alter table hidden rename to effect").await;
    let waiting = client.ask(2, "wait=60");
    world.until_count(ACCEPTED, 2).await;
    running.stop().await.unwrap();
    assert_eq!(waiting.await.unwrap(), "202 0");
    assert!(since.elapsed() < Duration::from_secs(60));
}
