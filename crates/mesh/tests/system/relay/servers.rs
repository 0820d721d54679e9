//! A replica gives up a NATS server through which JetStream does not answer, and no other.

use std::time::Duration;

use async_nats::jetstream;
use sagamesh::testing::Running;
use sagamesh_testkit::{Nats, NatsCluster, NatsOptions, wait};
use serde_json::{Value, json};
use sqlx::PgPool;

use crate::probe::{AnswerOpened, SERVICE, opened, service};
use crate::world::{PATIENCE, World, config, count, database, durable, metrics, stream};

const LEASES: &str = "select count(*) from mesh.outbox_lease where expires_at > clock_timestamp()";

/// The ids of the service's connections to a server.
async fn connections(nats: &Nats) -> Vec<u64> {
    let state = nats.monitor("/connz").await.unwrap();
    let is_ours = |connection: &&Value| connection["name"].as_str().is_some_and(|name| name.starts_with(SERVICE));
    let all = state["connections"].as_array().into_iter().flatten();
    all.filter(is_ours).map(|connection| connection["cid"].as_u64().unwrap()).collect()
}

async fn until_count(pool: &PgPool, sql: &'static str, expected: i64) {
    let reached = || async {
        let found = count(pool, sql).await;
        if found == expected { Ok(()) } else { Err(found) }
    };
    wait::until(sql, PATIENCE, reached).await.unwrap();
}

/// Three servers that advertise each other to clients, and the index of the one that leads the stream.
async fn cluster() -> (NatsCluster, usize) {
    let options = NatsOptions::new().default_sync().linked().setting("cluster/no_advertise", false.into());
    let cluster = NatsCluster::start(3, options).await.unwrap();
    let declared = sagamesh_testkit::scratch::dir("declared").unwrap();
    std::fs::write(declared.path().join("stream.json"), stream().to_string()).unwrap();
    std::fs::create_dir(declared.path().join("consumers")).unwrap();
    std::fs::write(declared.path().join("consumers/probe.json"), durable().to_string()).unwrap();
    cluster.apply(declared.path()).await.unwrap();
    let leader = cluster.stream_leader(sagamesh::STREAM).await.unwrap().unwrap();
    (cluster, leader)
}

/// The hardest case: the server still answers as the leader, and the only replica knows only its address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_leaves_a_server_that_is_cut_off_from_its_cluster() {
    let ((cluster, leader), database) = tokio::join!(cluster(), database());
    let answering = service().subscribe(AnswerOpened::always());
    let running = Running::start(answering, config(database.url(), &cluster.node(leader).url())).await.unwrap();
    running.publish(&[opened(1, 1)]).await.unwrap();
    until_count(database.pool(), "select count(*) from effect", 1).await;

    cluster.isolate(leader);
    running.publish(&[opened(1, 2), opened(2, 1)]).await.unwrap();
    until_count(database.pool(), "select count(*) from effect", 3).await;
    wait::until("both connections to be on other servers", PATIENCE, || async {
        let mut counts = Vec::new();
        for node in cluster.nodes() {
            counts.push(connections(node).await.len());
        }
        if counts[leader] == 0 && counts.iter().sum::<usize>() == 2 { Ok(()) } else { Err(format!("{counts:?}")) }
    })
    .await
    .unwrap();

    // The other servers still know the subscriptions on the cut-off one, which must take no request.
    for node in [1, 2].repeat(5) {
        let client = cluster.node((leader + node) % 3).admin().await.unwrap();
        let status = client.request(format!("mesh.ctl.{SERVICE}.status"), "{}".into()).await.unwrap();
        let status: Value = serde_json::from_slice(&status.payload).unwrap();
        assert_eq!(status["ready"], true, "{status}");
        assert!(status["checks"].to_string().contains("did not answer for 10 seconds through the NATS"), "{status}");
    }
    assert!(metrics(&running).await.contains("broker_unanswered_total"));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_holds_no_leases_while_jetstream_does_not_answer() {
    let world = World::start().await;
    let running = world.run(service()).await;
    world.until_count(LEASES, 16).await;

    world.nats.process().stop();
    world.until_count(LEASES, 0).await;
    running.publish(&[opened(1, 1)]).await.unwrap();
    let readiness = reqwest::get(format!("http://{}/readyz", running.address())).await.unwrap();
    assert!(readiness.status().is_success());

    world.nats.process().cont();
    world.until_published().await;
    wait::until("the replaced connections to be closed", PATIENCE, || async {
        let open = connections(&world.nats).await;
        if open.len() == 1 { Ok(()) } else { Err(format!("{open:?}")) }
    })
    .await
    .unwrap();
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_stream_costs_no_connection_and_no_lease() {
    let mut full = stream();
    full["max_msgs"] = json!(1);
    let world = World::declared(&full, &durable()).await;
    let running = world.run(service()).await;
    world.until_count(LEASES, 16).await;
    let before = connections(&world.nats).await;

    // Each round has a thousand refusals. The relay tries about once a second, for longer than a server may be silent.
    running.publish(&(1..=1_100).map(|key| opened(key, 1)).collect::<Vec<_>>()).await.unwrap();
    wait::elapse(Duration::from_secs(13)).await;
    assert_eq!(connections(&world.nats).await, before);
    assert_eq!(world.count(LEASES).await, 16);

    let roomy = jetstream::stream::Config {
        max_messages: -1,
        ..world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap().cached_info().config.clone()
    };
    world.jetstream().await.update_stream(roomy).await.unwrap();
    world.until_published().await;
    running.stop().await.unwrap();
}
