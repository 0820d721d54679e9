//! On three servers, a consumer that starts in the middle of the stream reports an acknowledgement floor of 0 until its first
//! event is acknowledged. A takeover must still read its unsettled events, and none from before its start.

use async_nats::jetstream;
use futures_util::future::join_all;
use sagamesh::config::Config;
use sagamesh::testing::Running;
use sagamesh_testkit::{NatsCluster, NatsOptions, TestDatabase, wait};
use serde_json::{Value, json};

use super::numbered::{KEYS, Record, committed_up_to, publish};
use super::replicas::{ordered, until_shared_by};
use crate::crash::Replica;
use crate::probe::{SERVICE, service, service_named};
use crate::world::{PATIENCE, config, count, database, stream};

/// Three servers, whose stream has the event 1 of each key before any consumer exists.
struct Servers {
    cluster: NatsCluster,
    jetstream: jetstream::Context,
}

impl Servers {
    async fn start() -> Self {
        let cluster = NatsCluster::start(3, NatsOptions::new().default_sync()).await.unwrap();
        let jetstream = jetstream::new(cluster.node(0).admin().await.unwrap());
        let servers = Self { cluster, jetstream };
        servers.declare(&[]).await;
        publish(&servers.jetstream, KEYS, 1).await;
        servers
    }

    /// Creates the stream, and a durable consumer for each service and its start.
    async fn declare(&self, starts: &[(&str, Value)]) {
        let declared = sagamesh_testkit::scratch::dir("declared").unwrap();
        std::fs::write(declared.path().join("stream.json"), stream().to_string()).unwrap();
        std::fs::create_dir(declared.path().join("consumers")).unwrap();
        for (name, start) in starts {
            let mut durable = ordered();
            durable["name"] = json!(name);
            durable["durable_name"] = json!(name);
            durable.as_object_mut().unwrap().extend(start.as_object().unwrap().clone());
            std::fs::write(declared.path().join(format!("consumers/{name}.json")), durable.to_string()).unwrap();
        }
        self.cluster.apply(declared.path()).await.unwrap();
    }

    /// A start at the first millisecond after the last stored event.
    async fn start_time(&self) -> Value {
        let stream = self.jetstream.get_stream(sagamesh::STREAM).await.unwrap();
        let after = stream.cached_info().state.last_timestamp + time::Duration::MILLISECOND;
        json!({ "deliver_policy": "by_start_time", "opt_start_time": envelope::Timestamp::from_offset(after) })
    }

    fn config(&self, database: &TestDatabase, node: usize) -> Config {
        config(database.url(), &self.cluster.node(node).url())
    }
}

async fn until_each_key_has_failed(database: &TestDatabase) {
    wait::until("a failure of each key", PATIENCE, || async {
        let failed = count(database.pool(), "select count(*) from mesh.delivery_attempt").await;
        if usize::try_from(failed) == Ok(KEYS.len()) { Ok(()) } else { Err(failed) }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_starts_from_a_time_keeps_order_when_a_replica_joins() {
    let (servers, database) = tokio::join!(Servers::start(), database());
    servers.declare(&[(SERVICE, servers.start_time().await)]).await;
    let old = Running::start(service().subscribe(Record::Failing), servers.config(&database, 0)).await.unwrap();
    publish(&servers.jetstream, KEYS, 2).await;
    until_each_key_has_failed(&database).await;

    let client = servers.cluster.node(0).admin().await.unwrap();
    let mut announcements = client.subscribe("mesh.replicas.probe").await.unwrap();
    let new = Running::start(service().subscribe(Record::Working), servers.config(&database, 1)).await.unwrap();
    until_shared_by(2, &mut announcements).await;
    publish(&servers.jetstream, KEYS, 3).await;
    wait::until("the new replica to work beside the old one", PATIENCE, || async {
        let last = count(database.pool(), "select count(*) from effect where n = 3").await;
        if last > 0 { Ok(()) } else { Err("it has finished no key") }
    })
    .await
    .unwrap();
    let overtaking = "select count(*) from (select from effect group by key having min(n) = 3) keys";
    assert_eq!(count(database.pool(), overtaking).await, 0, "keys whose failing event was overtaken");

    old.stop().await.unwrap();
    assert_eq!(committed_up_to(database.pool(), 3).await, vec![[2, 3]; KEYS.len()]);
    new.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_deliver_policy_keeps_order_when_the_only_replica_crashes() {
    let servers = Servers::start().await;
    let starts = [
        ("from_all", json!({ "deliver_policy": "all" })),
        ("from_new", json!({ "deliver_policy": "new" })),
        ("from_sequence", json!({ "deliver_policy": "by_start_sequence", "opt_start_seq": KEYS.len() + 1 })),
        ("from_time", servers.start_time().await),
    ];
    servers.declare(&starts).await;
    publish(&servers.jetstream, KEYS, 2).await;

    let replace = async |name: &'static str| {
        let migrate = |url: String| async move { sagamesh::testing::migrate(&service_named(name), &url).await };
        let database = sagamesh_testkit::database(name, migrate).await.unwrap();
        let old = Replica::start(service_named(name).subscribe(Record::Failing), servers.config(&database, 0)).await;
        until_each_key_has_failed(&database).await;
        old.crash();
        let new = Running::start(service_named(name).subscribe(Record::Working), servers.config(&database, 1));
        (name, new.await.unwrap(), database)
    };
    let services = join_all(starts.iter().map(|(name, _)| replace(name))).await;
    publish(&servers.jetstream, KEYS, 3).await;

    let mut wrong = Vec::new();
    for (name, running, database) in services {
        let expected: &[i64] = if name == "from_all" { &[1, 2, 3] } else { &[2, 3] };
        let mut orders = committed_up_to(database.pool(), 3).await;
        orders.retain(|order| order != expected);
        wrong.extend(orders.first().map(|order| format!("{name}: {} keys, such as {order:?}", orders.len())));
        running.stop().await.unwrap();
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
