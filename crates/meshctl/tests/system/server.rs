//! Tests `meshctl streams` and the declared permissions on clusters and leaf nodes, over TLS, and as the charts configure them.

mod accounts;
#[path = "../commands/server/fixtures.rs"]
mod fixtures;
#[path = "../commands/server/misdirection.rs"]
mod misdirection;
mod rewind;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use async_nats::jetstream::consumer::PullConsumer;
use charts::{Helm, Values};
use client::broker::Broker;
use client::operation::Operation;
use client::target::{NatsTls, Target};
use fixtures::{
    PATIENCE, applies, broker, client, connect, declared, open_server, pending, plan, publish_event, refuses,
    round_trip, server, target,
};
use futures_util::StreamExt;
use meshctl::outcome::Failure;
use project::permissions::OPERATOR;
use sagamesh_testkit::install::HelmMajor;
use sagamesh_testkit::{Nats, NatsCluster, NatsOptions, wait};
use sandbox::users::nats_users;
use serde_json::{Value, json};
use uuid::Uuid;

/// The keys are those of `meshctl nats keys`, and the users are configured as the chart `mesh` does it.
#[tokio::test]
async fn the_helm_chart_configures_the_same_permissions() {
    let home = sagamesh_testkit::scratch::dir("keys").unwrap();
    let seeds = home.path().join("seeds");
    let keys = Command::new(env!("CARGO_BIN_EXE_meshctl")).args(["nats", "keys"]).arg(&seeds).output().unwrap();
    assert!(keys.status.success(), "{keys:?}");
    let file = home.path().join("keys.json");
    let keys: Value = serde_json::from_slice(&keys.stdout).unwrap();
    std::fs::write(&file, json!({ "mesh": keys }).to_string()).unwrap();
    let values = Values::of_the_shops_mesh().file(file.to_str().unwrap());
    let rendered = Helm::find(HelmMajor::Four).await.unwrap().template("shop", &values).unwrap();
    let users = rendered.manifest.the("ConfigMap", "shop-mesh-users").at("/data/users.conf").as_str().unwrap();
    let users: Value = serde_json::from_str(users).unwrap();

    let options = NatsOptions::new().setting("authorization", users["authorization"].clone());
    let nats = Nats::start(options).await.unwrap();
    let [operator, payments] = [OPERATOR, "payments"].map(|user| (user, seeds.join(format!("{user}.nk"))));
    let operator = connect(&nats, &operator.1, operator.0).await;
    refuses(&operator, &connect(&nats, &payments.1, payments.0).await).await;
    async_nats::connect(nats.url()).await.unwrap_err();
}

/// Connects with a list of servers, like the charts' `nats.url`. The first one is unavailable.
async fn operator_of(cluster: &NatsCluster) -> Broker {
    let target = Target {
        nats_url: format!("nats://127.0.0.1:1,{}", cluster.url()),
        credentials: None,
        tls: NatsTls::default(),
        dev: None,
        origin: "the test".to_owned(),
    };
    Broker::connect(&target, OPERATOR).await.unwrap()
}

#[tokio::test]
async fn apply_on_a_cluster_preserves_the_number_of_replicas() {
    let nats = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats");
    let cluster = NatsCluster::start(3, NatsOptions::new()).await.unwrap();
    cluster.apply(&nats).await.unwrap();
    let broker = operator_of(&cluster).await;
    let declaration = declared();
    let before = plan(&broker, &declaration).await;
    assert!(before.is_empty(), "{before}");
    // An update sends all fields, so changing another field must preserve the number of replicas.
    let mut described = declaration.clone();
    described.stream.insert("description".into(), json!("in three copies"));
    assert!(deploy::apply(&broker, &described).await.unwrap().applied);
    let config = broker.api("STREAM.INFO.EVT", &json!({})).await.unwrap()["config"].clone();
    assert_eq!((&config["description"], &config["num_replicas"]), (&json!("in three copies"), &json!(3)));
}

/// An unreplicated consumer is unavailable while its server is, and returns with it. The plan must not recreate it.
#[tokio::test]
async fn a_consumer_on_an_unavailable_server_is_not_treated_as_absent() {
    let nats = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats");
    let cluster = NatsCluster::start(3, NatsOptions::new()).await.unwrap();
    cluster.apply(&nats).await.unwrap();
    let broker = operator_of(&cluster).await;
    let mut declaration = declared();
    let mut reports = declaration.consumers["payments"].clone();
    reports.extend([("name", json!("reports")), ("durable_name", json!("reports"))].map(|(k, v)| (k.to_owned(), v)));
    reports.insert("num_replicas".to_owned(), json!(1));
    declaration.consumers.insert("reports".to_owned(), reports);
    assert!(deploy::apply(&broker, &declaration).await.unwrap().applied);

    let info = broker.api("CONSUMER.INFO.EVT.reports", &json!({})).await.unwrap();
    for node in cluster.nodes() {
        if node.monitor("/varz").await.unwrap()["server_name"] == info["cluster"]["leader"] {
            node.kill9().await;
        }
    }
    // The other two elect leaders first.
    let refused = wait::until("the consumer to be missed", PATIENCE, || async {
        match deploy::plan(&broker, &declaration).await {
            Err(error) if error.to_string().ends_with("do not answer: reports") => Ok(error),
            seen => Err(format!("{seen:?}")),
        }
    });
    let refused = refused.await.unwrap();
    assert!(matches!(refused.downcast_ref(), Some(Failure::Unreachable(_))), "{refused:?}");
}

#[tokio::test]
async fn mutual_tls_admits_only_a_client_with_a_certificate() {
    let nats = Nats::start(NatsOptions::new().mutual_tls()).await.unwrap();
    let files = nats.tls_files().unwrap();
    let connect = async |tls: NatsTls| {
        let target = Target { nats_url: nats.url(), credentials: None, tls, dev: None, origin: "the test".to_owned() };
        Broker::connect(&target, OPERATOR).await
    };
    let whole = NatsTls {
        nats_ca: Some(files.authority.clone()),
        nats_cert: Some(files.certificate.clone()),
        nats_key: Some(files.key.clone()),
    };
    let declaration = declared();
    let broker = connect(whole.clone()).await.unwrap();
    assert!(deploy::apply(&broker, &declaration).await.unwrap().applied);
    connect(NatsTls::default()).await.unwrap_err();
    let saved_on_windows = |path: &Path| {
        let pem = std::fs::read_to_string(path).unwrap().replace('\n', "\r\n");
        let saved = path.with_added_extension("txt");
        std::fs::write(&saved, format!("\u{feff}{pem}")).unwrap();
        Some(saved)
    };
    let [nats_ca, nats_cert, nats_key] =
        [&files.authority, &files.certificate, &files.key].map(|path| saved_on_windows(path));
    let marked = connect(NatsTls { nats_ca, nats_cert, nats_key }).await.unwrap_err().to_string();
    assert!(marked.ends_with("save it as UTF-8 without a byte order mark"), "{marked}");
    let half = connect(NatsTls { nats_key: None, ..whole }).await.unwrap_err().to_string();
    assert_eq!(half, "--nats-cert and --nats-key go together");
}

/// The command stops waiting for a stalled operation, reports its progress, and shows how to query it later.
#[tokio::test]
async fn polling_stops_when_an_operation_stalls() {
    let (nats, operator) = server(&declared()).await;
    let running = json!({
        "service": "payments", "operation_id": Uuid::from_u128(7), "action": "redrive", "state": "running",
        "stop_reason": null, "reason": "mended", "requested_by": "kim", "requested_at": "2026-01-31T09:30:00Z",
        "total": 9, "outcomes": { "redriven": 2 }, "troubles": [],
    });
    let payments = client(&nats, "payments").await;
    let mut questions = payments.subscribe("mesh.ctl.payments.operation.show").await.unwrap();
    round_trip(&payments).await;
    let answer = running.to_string();
    tokio::spawn(async move {
        while let Some(question) = questions.next().await {
            payments.publish(question.reply.unwrap(), answer.clone().into()).await.unwrap();
        }
    });
    let mut begun = running;
    begun["outcomes"] = json!({});
    let mut operation: Operation = serde_json::from_value(begun).unwrap();
    let left = operation.follow(&operator, Duration::from_secs(1)).await.unwrap_err();
    assert!(matches!(left.downcast_ref(), Some(Failure::Unreachable(_))), "{left:?}");
    let again = format!("`meshctl dead operation payments {}`", Uuid::from_u128(7));
    assert!(left.to_string().contains(&again), "{left}");
    assert_eq!(operation.outcomes["redriven"], 2, "the last reported state is kept");
}

#[tokio::test]
async fn a_jetstream_domain_is_reached_from_a_leaf_node_with_the_generated_permissions() {
    let (hub, at_hub) = open_server(NatsOptions::new().hub()).await;
    let mut users = project::nats::Users { users: declared().users };
    project::permissions::extend_to_domain(&mut users, &protocol::nats::Api::of_domain("hub").unwrap());
    let leaf = hub.start_leaf(NatsOptions::new().users(nats_users(&users.users))).await.unwrap();
    let in_domain = async |user| {
        let nats_url = format!("{}?domain=hub", leaf.url());
        Broker::connect(&Target { nats_url, ..target(&leaf, leaf.creds_file(user).unwrap()) }, user).await.unwrap()
    };
    applies(&in_domain(OPERATOR).await, &declared()).await;
    assert!(plan(&at_hub, &declared()).await.is_empty());
    let notifications = in_domain("notifications").await;
    notifications.api("CONSUMER.INFO.EVT.notifications", &json!({})).await.unwrap();
    notifications.request("$JS.hub.API.$KV.inbox_notifications.key", b"{}".to_vec()).await.unwrap();
    assert!(notifications.api("CONSUMER.INFO.EVT.orders", &json!({})).await.unwrap_err().is_refused());
}
