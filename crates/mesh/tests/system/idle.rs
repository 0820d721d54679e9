//! An idle service runs few statements, stays ready, and still finds work that nothing announces. It also works at once after a
//! firewall has forgotten its idle connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use sagamesh::testing::Running;
use sagamesh_testkit::Proxy;
use sagamesh_testkit::wait::elapse;
use serde_json::json;
use sqlx::postgres::PgConnectOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::fixtures::rebuild::List;
use crate::fixtures::sagas::Tally;
use crate::fixtures::schedules::{AnswerLater, HOUR, SENT, WAITING, striking};
use crate::probe::opened;
use crate::world::{PATIENCE, World, durable, execute, stream};

/// Of the eight statements a second that a service may run, a library's health check takes one every two seconds.
const PER_SECOND_MAX: f64 = 7.5;

const IDLE_AFTER: Duration = Duration::from_secs(10);
/// Longer than it takes a quiet service to skip its gauges, and a passed check of the database to expire after that.
const READY_FOR: Duration = Duration::from_secs(46);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(8);
const BURST: u128 = 8;
const COUNTED_FOR: Duration = Duration::from_secs(5);

/// Starts a proxy that counts statements. The server's log would not show the pool's pings.
async fn counting_proxy(server: String, statements: Arc<AtomicU32>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, server.clone(), Arc::clone(&statements)));
        }
    });
    address
}

async fn forward(mut client: TcpStream, server: String, statements: Arc<AtomicU32>) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, to_client) = client.split();
    let (from_server, mut to_server) = server.split();
    tokio::select! {
        ended = tokio::io::copy(&mut from_client, &mut to_server) => ended.map(drop),
        ended = count_replies(from_server, to_client, &statements) => ended,
    }
}

/// A statement ends with `CommandComplete` or an error. The whole reply to a ping is another `ReadyForQuery`.
async fn count_replies(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, statements: &AtomicU32) -> io::Result<()> {
    let mut previous = 0;
    loop {
        let kind = from.read_u8().await?;
        let length = from.read_u32().await?;
        let mut body = vec![0; length as usize - 4];
        from.read_exact(&mut body).await?;
        if matches!((previous, kind), (_, b'C' | b'E') | (b'Z', b'Z')) {
            statements.fetch_add(1, Ordering::Relaxed);
        }
        previous = kind;
        to.write_all(&[&[kind][..], &length.to_be_bytes(), &body].concat()).await?;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_service_runs_few_statements_and_still_finds_its_work() {
    let mut durable = durable();
    durable["metadata"] = json!({ "mesh.key_order": "across_subscribers" });
    let world = World::declared(&stream(), &durable).await;
    let options: PgConnectOptions = world.database_url.parse().unwrap();
    let server = format!("{}:{}", options.get_host(), options.get_port());
    let statements = Arc::new(AtomicU32::new(0));
    let proxy = counting_proxy(server.clone(), Arc::clone(&statements)).await;
    let firewall = Proxy::start(proxy).await.unwrap();
    firewall.forget_idle(FORGOTTEN_AFTER);
    let url = world.database_url.split('?').next().unwrap().replace(&server, &firewall.address().to_string());
    let mut config = world.config();
    config.database_url = format!("{url}?sslmode=disable").parse().unwrap();
    let service = striking("0 0 29 2 *").subscribe(AnswerLater).subscribe(List).saga::<Tally>();
    let running = Running::start(service, config).await.unwrap();
    running.publish(&[opened(1, HOUR)]).await.unwrap();
    world.until_count(WAITING, 1).await;
    // Several transactions at once leave connections that a quiet service does not use.
    let burst = Vec::from_iter((2..=BURST).map(|key| [opened(key, HOUR)]));
    try_join_all(burst.iter().map(|event| running.publish(event))).await.unwrap();
    world.until_count(WAITING, BURST as i64).await;
    let quiet_since = Instant::now();
    elapse(IDLE_AFTER).await;

    // The limit is for the average. Rare work, or a poll that a busy machine has delayed, may fall into a short count.
    let mut rates = Vec::new();
    while rates.last().is_none_or(|rate| *rate > PER_SECOND_MAX) {
        assert!(rates.len() < 12, "statements a second: {rates:?}");
        let begun = Instant::now();
        statements.store(0, Ordering::Relaxed);
        elapse(COUNTED_FOR).await;
        rates.push(f64::from(statements.load(Ordering::Relaxed)) / begun.elapsed().as_secs_f64());
    }
    println!("statements a second: {rates:?}");
    assert_ne!(statements.load(Ordering::Relaxed), 0, "the service goes through the proxy");

    while quiet_since.elapsed() < READY_FOR {
        let answer = reqwest::get(format!("http://{}/readyz", running.address())).await.unwrap();
        assert_eq!(answer.status(), 200, "after {:?}: {:?}", quiet_since.elapsed(), answer.text().await);
        elapse(Duration::from_millis(250)).await;
    }

    execute(world.pool(), "update mesh.scheduled set due_at = now()").await;
    let burst = Vec::from_iter((2..=BURST).map(|key| [opened(BURST + key, HOUR)]));
    let publishing = try_join_all(burst.iter().map(|event| running.publish(event)));
    tokio::time::timeout(PATIENCE, publishing).await.expect("a forgotten connection hangs").unwrap();
    world.until_count(SENT, 3 * BURST as i64 - 1).await;
    running.stop().await.unwrap();
}
