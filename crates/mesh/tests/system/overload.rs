//! A service refuses the requests that it cannot begin in time, and goes on with its other work.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use reqwest::{Client, RequestBuilder};
use sagamesh::Mesh;
use sagamesh::prelude::*;
use sagamesh::testing::Running;
use sagamesh_testkit::wait;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::probe::{AnswerOpened, LOCK, opened, service};
use crate::world::{PATIENCE, World};

/// The limit on a request's wait for a connection, and for a lock.
const WAIT_MAX: Duration = Duration::from_secs(2);

const LOCK_WAITS: &str =
    "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";

/// The names of the requests that have begun.
type Begun = Arc<Mutex<Vec<String>>>;

/// Waits for [`LOCK`] if the request's name says so.
struct Work<const IS_BATCHED: bool>(Begun);

impl<const IS_BATCHED: bool> Operation for Work<IS_BATCHED> {
    const NAME: &'static str = if IS_BATCHED { "batched" } else { "single" };
    const SHARES_TRANSACTIONS: bool = IS_BATCHED;
    type Path = String;
    type Body = NoBody;

    async fn execute(&self, tx: &mut Tx, name: String, _: NoBody) -> Result<Reply, Problem> {
        self.0.lock().unwrap().push(name.clone());
        if name == "patient" {
            sqlx::raw_sql("set local lock_timeout = 0").execute(&mut *tx).await?;
        }
        if name == "patient" || name == "locked" {
            sqlx::query(LOCK).execute(&mut *tx).await?;
        }
        Ok(Reply::no_content())
    }
}

async fn read(State(mesh): State<Mesh>) -> Result<StatusCode, Problem> {
    sqlx::query("select").execute(mesh.pool()).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A replica whose requests may hold three of its four connections.
struct Replica {
    running: Running,
    begun: Begun,
    client: Client,
}

impl Replica {
    async fn start(world: &World) -> Self {
        let begun = Begun::default();
        let service = service()
            .subscribe(AnswerOpened::always())
            .post("/single/{name}", Work::<false>(Arc::clone(&begun)))
            .post("/batched/{name}", Work::<true>(Arc::clone(&begun)))
            .routes(Router::new().route("/read", get(read)));
        let mut config = world.config();
        config.database_connections_max = 4;
        let replica = Self { running: Running::start(service, config).await.unwrap(), begun, client: Client::new() };
        wait::until("readiness", PATIENCE, || replica.readiness()).await.unwrap();
        replica
    }

    async fn readiness(&self) -> Result<(), String> {
        let response = self.get("/readyz").send().await.unwrap();
        if response.status().is_success() { Ok(()) } else { Err(response.text().await.unwrap()) }
    }

    fn get(&self, path: &str) -> RequestBuilder {
        self.client.get(format!("http://{}{path}", self.running.address()))
    }

    fn post(&self, path: &str) -> RequestBuilder {
        self.client.post(format!("http://{}{path}", self.running.address()))
    }

    /// Gives up a request that has to wait, and returns when the server has noticed that.
    async fn post_and_leave(&self, path: &str) {
        let mut connection = TcpStream::connect(self.running.address()).await.unwrap();
        connection.write_all(format!("POST {path} HTTP/1.1\r\nhost: probe\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        assert!(timeout(WAIT_MAX / 8, connection.read_to_end(&mut answer)).await.is_err());
        connection.shutdown().await.unwrap();
        connection.read_to_end(&mut answer).await.unwrap();
    }
}

/// Returns the detail of the request's 503, and how long it took.
async fn refusal(request: RequestBuilder) -> (String, Duration) {
    let since = Instant::now();
    let response = request.timeout(PATIENCE).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(response.headers()["retry-after"], "1");
    let problem: Value = response.json().await.unwrap();
    (problem["detail"].as_str().unwrap().to_owned(), since.elapsed())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_cannot_begin_are_refused_and_starve_no_delivery() {
    let world = World::start().await;
    let replica = Replica::start(&world).await;
    let mut holder = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();
    let blocked: Vec<_> = (0..3).map(|_| tokio::spawn(replica.post("/single/patient").send())).collect();
    world.until_count(LOCK_WAITS, 3).await;

    let refusals = tokio::join!(
        refusal(replica.post("/single/refused")),
        refusal(replica.post("/batched/refused")),
        refusal(replica.get("/read")),
    );
    let refusals = <[_; 3]>::from(refusals);
    assert!(refusals.iter().all(|(detail, _)| detail == "the service has more work than it can do"), "{refusals:?}");
    assert!(refusals.iter().any(|(_, waited)| *waited >= WAIT_MAX), "{refusals:?}");

    replica.running.publish(&[opened(1, 1)]).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    assert_eq!(replica.readiness().await, Ok(()));

    for path in ["/single/abandoned", "/batched/abandoned"] {
        replica.post_and_leave(path).await;
    }
    holder.rollback().await.unwrap();
    for request in blocked {
        assert_eq!(request.await.unwrap().unwrap().status(), StatusCode::NO_CONTENT);
    }
    for path in ["/single/later", "/batched/later"] {
        assert_eq!(replica.post(path).send().await.unwrap().status(), StatusCode::NO_CONTENT);
    }
    replica.running.stop().await.unwrap();
    assert_eq!(*replica.begun.lock().unwrap(), ["patient", "patient", "patient", "later", "later"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_for_a_lock_only_for_a_limited_time() {
    let world = World::start().await;
    let replica = Replica::start(&world).await;
    let mut holder = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holder).await.unwrap();

    let (detail, waited) = refusal(replica.post("/single/locked")).await;
    assert_eq!(detail, "the request waited too long for a lock");
    assert!(waited >= WAIT_MAX, "{waited:?}");
    assert_eq!(replica.begun.lock().unwrap().len(), 1, "it does not run again");
    let brief = wait::until("a brief wait", PATIENCE, || async {
        let (_, waited) = refusal(replica.post("/single/locked")).await;
        if waited < WAIT_MAX { Ok(()) } else { Err(waited.as_millis()) }
    });
    brief.await.unwrap();
    replica.running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_whose_pool_is_exhausted_stays_ready() {
    let world = World::start().await;
    let replica = Replica::start(&world).await;
    let mut held = Vec::new();
    for _ in 0..4 {
        held.push(replica.running.mesh().pool().acquire().await.unwrap());
    }
    // The check runs every five seconds, and waits as long for a connection.
    let since = Instant::now();
    let mut probes = tokio::time::interval(Duration::from_millis(250));
    while since.elapsed() < Duration::from_secs(11) {
        probes.tick().await;
        assert_eq!(replica.readiness().await, Ok(()));
    }
    drop(held);
    replica.running.stop().await.unwrap();
}
