//! Tests `meshctl streams` and the declared permissions against a real NATS server.

mod accounts;
mod declarations;
mod replies;
mod rewind;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use async_nats::jetstream::consumer::PullConsumer;
use async_nats::{Client, ConnectOptions};
use charts::{Helm, Values};
use futures_util::StreamExt;
use meshctl::broker::{Broker, RequestError};
use meshctl::declaration::Declaration;
use meshctl::dev::servers::nats_users;
use meshctl::operation::Operation;
use meshctl::outcome::{Failure, Outcome};
use meshctl::output::Format;
use meshctl::permissions::OPERATOR;
use meshctl::streams::rewind::Rewind;
use meshctl::streams::{self, Plan};
use meshctl::target::{NatsTls, Target};
use serde_json::{Value, json};
use testkit::install::HelmMajor;
use testkit::{Nats, NatsCluster, NatsOptions, wait};
use uuid::Uuid;

/// The timeout for a reply: longer than any takes, but short enough that a test does not hang.
const ANSWER: Duration = Duration::from_secs(5);

fn declared() -> Declaration {
    Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap()
}

async fn server(declaration: &Declaration) -> (Nats, Broker) {
    let nats = Nats::start(NatsOptions::new().users(nats_users(&declaration.users))).await.unwrap();
    let broker = broker(&nats, OPERATOR).await;
    (nats, broker)
}

async fn broker(nats: &Nats, user: &str) -> Broker {
    connect(nats, nats.creds_file(user).unwrap(), user).await
}

async fn connect(nats: &Nats, seed: &Path, user: &str) -> Broker {
    Broker::connect(&target(nats, seed), user).await.unwrap()
}

fn target(nats: &Nats, seed: &Path) -> Target {
    Target {
        nats_url: nats.url(),
        credentials: Some(seed.to_owned()),
        tls: NatsTls::default(),
        dev: None,
        origin: "the test".to_owned(),
    }
}

async fn plan(broker: &Broker, declaration: &Declaration) -> Plan {
    streams::plan(broker, declaration).await.unwrap()
}

#[tokio::test]
async fn apply_creates_the_declared_assets_and_diff_detects_drift() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    assert!(!plan(&operator, &declaration).await.is_empty());
    assert!(streams::apply(&operator, &declaration).await.unwrap().applied);
    let after = plan(&operator, &declaration).await;
    assert!(after.is_empty(), "{after}");

    let mut drifted = declaration.consumers["payments"].clone();
    drifted.insert("max_deliver".into(), json!(3));
    let request = json!({ "stream_name": "EVT", "config": drifted, "action": "update" });
    operator.api("CONSUMER.CREATE.EVT.payments", &request).await.unwrap();
    let drift = plan(&operator, &declaration).await;
    let expected = "  max_deliver: 3 -> -1";
    assert!(drift.to_string().contains(expected), "{drift}");
    assert!(streams::apply(&operator, &declaration).await.unwrap().applied);
    assert!(plan(&operator, &declaration).await.is_empty());
}

#[tokio::test]
async fn apply_changes_nothing_if_any_change_would_lose_events() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    let mut tighter = declaration.clone();
    tighter.stream.insert("max_age".into(), json!(1_000_000_000_u64));
    tighter.consumers.get_mut("orders").unwrap().insert("max_ack_pending".into(), json!(1));
    let applied = streams::apply(&operator, &tighter).await.unwrap();
    assert!(!applied.applied);
    assert!(plan(&operator, &declaration).await.is_empty());
}

#[tokio::test]
async fn an_undeclared_consumer_is_reported_unless_ephemeral() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    for (name, config) in [
        ("reports", json!({ "name": "reports", "durable_name": "reports", "ack_policy": "explicit" })),
        ("reader", json!({ "name": "reader", "ack_policy": "none", "inactive_threshold": 60_000_000_000_u64 })),
    ] {
        let request = json!({ "stream_name": "EVT", "config": config, "action": "create" });
        operator.api(&format!("CONSUMER.CREATE.EVT.{name}"), &request).await.unwrap();
    }
    assert_eq!(streams::apply(&operator, &declaration).await.unwrap().plan.unknown_consumers, ["reports"]);
    let after = plan(&operator, &declaration).await;
    assert_eq!(after.unknown_consumers, ["reports"]);
    assert!(!after.is_empty() && !after.changes_anything());
}

/// Publishes an event as `orders`, and returns the time at which it was stored.
async fn publish_event(orders: &Broker, operator: &Broker, subject: &'static str) -> String {
    let stored = orders.jetstream.publish(subject, "{}".into()).await.unwrap().await.unwrap();
    let stored = operator.api("STREAM.MSG.GET.EVT", &json!({ "seq": stored.sequence })).await.unwrap();
    stored["message"]["time"].as_str().unwrap().to_owned()
}

async fn pending(operator: &Broker, durable: &str) -> u64 {
    let info = operator.api(&format!("CONSUMER.INFO.EVT.{durable}"), &json!({})).await.unwrap();
    info["num_pending"].as_u64().unwrap()
}

#[tokio::test]
async fn a_new_consumer_starts_at_its_declared_position() {
    let mut declaration = declared();
    let (nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    let second = publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    for (name, begins, expected, earliest) in [
        ("from_the_beginning", json!({ "deliver_policy": "all" }), 3, Some(1)),
        ("from_now", json!({ "deliver_policy": "new" }), 0, None),
        ("from_a_time", json!({ "deliver_policy": "by_start_time", "opt_start_time": second }), 2, Some(2)),
        ("from_a_place", json!({ "deliver_policy": "by_start_sequence", "opt_start_seq": 3 }), 1, Some(3)),
    ] {
        let mut consumer = declaration.consumers["payments"].clone();
        consumer.extend([("name".to_owned(), json!(name)), ("durable_name".to_owned(), json!(name))]);
        consumer.extend(begins.as_object().unwrap().clone());
        declaration.consumers.insert(name.to_owned(), consumer);
        assert!(streams::apply(&operator, &declaration).await.unwrap().applied);
        assert_eq!(pending(&operator, name).await, expected, "{name}");
        let info = operator.api(&format!("CONSUMER.INFO.EVT.{name}"), &json!({})).await.unwrap();
        let beginning = streams::rewind::beginning(&operator, &info["config"]).await;
        assert_eq!(beginning.as_ref().ok().copied().flatten(), earliest, "{name}: {beginning:?}");
        // A rewind on the server agrees with that start position.
        let result = streams::rewind::rewind(&operator, name, earliest.unwrap_or(1)).await;
        assert_eq!(result.map(|rewound| rewound.pending).ok(), earliest.map(|_| expected), "{name}");
    }
    let after = plan(&operator, &declaration).await;
    assert!(after.is_empty(), "{after}");
}

/// A new subscriber starts at its service's position, and consumes earlier events only after a rewind.
#[tokio::test]
async fn a_new_subscriber_starts_at_its_services_position_unless_rewound() {
    let mut declaration = declared();
    let (nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    for subject in ["evt.orders.order_created.v1.7", "evt.orders.order_confirmed.v1.7", "evt.orders.order_created.v1.7"]
    {
        publish_event(&orders, &operator, subject).await;
    }
    let payments = broker(&nats, "payments").await;
    let stream = payments.jetstream.get_stream_no_info("EVT").await.unwrap();
    let consumer: PullConsumer = stream.get_consumer("payments").await.unwrap();
    let mut events = consumer.fetch().max_messages(2).messages().await.unwrap();
    while let Some(event) = events.next().await {
        event.unwrap().double_ack().await.unwrap();
    }
    let filters = declaration.consumers.get_mut("payments").unwrap()["filter_subjects"].as_array_mut().unwrap();
    filters.push(json!("evt.orders.order_confirmed.v1.*"));
    assert!(streams::apply(&operator, &declaration).await.unwrap().applied);
    publish_event(&orders, &operator, "evt.orders.order_confirmed.v1.7").await;
    assert_eq!(pending(&operator, "payments").await, 1, "events stored before the change are not delivered");

    let rewound = streams::rewind::rewind(&operator, "payments", 1).await.unwrap();
    assert_eq!((rewound.pending, pending(&operator, "payments").await), (4, 4));
    let mut events = consumer.fetch().max_messages(4).messages().await.unwrap();
    let mut sequences = Vec::new();
    while let Some(event) = events.next().await {
        let event = event.unwrap();
        sequences.push(event.info().unwrap().stream_sequence);
        event.double_ack().await.unwrap();
    }
    assert_eq!(sequences, [1, 2, 3, 4]);
    assert!(plan(&operator, &declaration).await.is_empty());
}

/// Unacknowledged messages are redelivered too, even when they are older than the rewind's target.
#[tokio::test]
async fn a_rewind_skips_no_unacknowledged_message() {
    let declaration = declared();
    let (nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    let mut last = String::new();
    for _ in 0..3 {
        last = publish_event(&orders, &operator, "evt.orders.order_created.v1.7").await;
    }
    let payments = broker(&nats, "payments").await;
    let stream = payments.jetstream.get_stream_no_info("EVT").await.unwrap();
    let consumer: PullConsumer = stream.get_consumer("payments").await.unwrap();
    let mut events = consumer.fetch().max_messages(3).messages().await.unwrap();
    while let Some(event) = events.next().await {
        let event = event.unwrap();
        if event.info().unwrap().stream_sequence > 1 {
            event.double_ack().await.unwrap();
        }
    }
    let rewind = Rewind { service: "payments".to_owned(), to: last.parse().unwrap(), yes: true };
    let target = target(&nats, nats.creds_file(OPERATOR).unwrap());
    let outcome = streams::run(streams::Verb::Rewind(rewind), &target, Format::Json).await.unwrap();
    assert_eq!((outcome, pending(&operator, "payments").await), (Outcome::Yes, 3));
}

#[tokio::test]
async fn a_service_can_do_its_work_with_its_permissions() {
    let declaration = declared();
    let (nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    let orders = broker(&nats, "orders").await;
    let stored = orders.jetstream.publish("evt.orders.order_created.v1.7", "{}".into()).await.unwrap();
    assert_eq!(stored.await.unwrap().sequence, 1);

    let payments = broker(&nats, "payments").await;
    payments.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    let looked_up = payments.api("STREAM.MSG.GET.EVT", &json!({ "seq": 1 })).await.unwrap();
    assert_eq!(looked_up["message"]["subject"], "evt.orders.order_created.v1.7");
    payments.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap();
    let stream = payments.jetstream.get_stream_no_info("EVT").await.unwrap();
    let consumer: PullConsumer = stream.get_consumer("payments").await.unwrap();
    let mut events = consumer.fetch().max_messages(1).messages().await.unwrap();
    let event = events.next().await.unwrap().unwrap();
    assert_eq!(event.subject.as_str(), "evt.orders.order_created.v1.7");
    event.double_ack().await.unwrap();
    let consumer = operator.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap();
    assert_eq!(consumer["ack_floor"]["stream_seq"], 1);
}

#[tokio::test]
async fn a_service_answers_control_requests_of_the_operator() {
    let (nats, operator) = server(&declared()).await;
    let orders = client(&nats, "orders").await;
    let mut requests = orders.subscribe("mesh.ctl.orders.status").await.unwrap();
    round_trip(&orders).await;
    let answering = tokio::spawn(async move {
        let request = requests.next().await.unwrap();
        orders.publish(request.reply.unwrap(), "ready".into()).await.unwrap();
        orders.flush().await.unwrap();
    });
    assert_eq!(operator.request("mesh.ctl.orders.status", Vec::new()).await.unwrap(), b"ready");
    answering.await.unwrap();
}

#[tokio::test]
async fn a_forbidden_subject_is_refused_and_named_in_the_error() {
    let (nats, operator) = server(&declared()).await;
    refuses(&operator, &broker(&nats, "payments").await).await;
}

/// The keys are those of `meshctl nats keys`, and the users are configured as the chart `mesh` does it.
#[tokio::test]
async fn the_helm_chart_configures_the_same_permissions() {
    let home = testkit::scratch::dir("keys").unwrap();
    let seeds = home.path().join("seeds");
    let keys = Command::new(env!("CARGO_BIN_EXE_meshctl")).args(["nats", "keys"]).arg(&seeds).output().unwrap();
    assert!(keys.status.success(), "{keys:?}");
    let file = home.path().join("keys.json");
    std::fs::write(&file, keys.stdout).unwrap();
    let values = Values::new().set("nats.url=nats://nats:4222").file(file.to_str().unwrap()).release("mesh");
    let rendered = Helm::find(HelmMajor::Four).await.unwrap().template("mesh", &values).unwrap();
    let users = rendered.manifest.the("ConfigMap", "mesh-users").at("/data/users.conf").as_str().unwrap();
    let users: Value = serde_json::from_str(users).unwrap();

    let options = NatsOptions::new().setting("authorization", users["authorization"].clone());
    let nats = Nats::start(options).await.unwrap();
    let [operator, payments] = [OPERATOR, "payments"].map(|user| (user, seeds.join(format!("{user}.nk"))));
    let operator = connect(&nats, &operator.1, operator.0).await;
    refuses(&operator, &connect(&nats, &payments.1, payments.0).await).await;
    async_nats::connect(nats.url()).await.unwrap_err();
}

/// Checks that `payments` is refused everything that only other users may do.
async fn refuses(operator: &Broker, payments: &Broker) {
    streams::apply(operator, &declared()).await.unwrap();
    let own = json!({ "name": "all", "durable_name": "all", "ack_policy": "explicit" });
    let attempts = [
        ("evt.orders.order_confirmed.v1.7", "{}".to_owned()),
        ("$JS.API.CONSUMER.CREATE.EVT.all", json!({ "stream_name": "EVT", "config": own }).to_string()),
        ("$JS.API.CONSUMER.CREATE.EVT.payments", json!({ "stream_name": "EVT", "config": own }).to_string()),
        ("$JS.API.CONSUMER.INFO.EVT.orders", String::new()),
        ("$JS.API.CONSUMER.MSG.NEXT.EVT.orders", "1".to_owned()),
        ("$JS.API.CONSUMER.DELETE.EVT.payments", String::new()),
        ("$JS.API.STREAM.MSG.DELETE.EVT", json!({ "seq": 1 }).to_string()),
        ("$JS.API.STREAM.PURGE.EVT", String::new()),
        ("$JS.API.DIRECT.GET.EVT", json!({ "seq": 1 }).to_string()),
        ("$JS.ACK.EVT.orders.1.1.1.1.0", String::new()),
        ("mesh.ctl.orders.redrive", String::new()),
    ];
    for (subject, body) in attempts {
        let refused = payments.request(subject, body.into_bytes()).await.unwrap_err();
        assert!(matches!(&refused, RequestError::Refused(text) if text.contains(subject)), "{subject}: {refused}");
    }
    let stored = operator.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    assert_eq!(stored["state"]["last_seq"], 0);
}

#[tokio::test]
async fn the_operator_cannot_publish_events() {
    let declaration = declared();
    let (_nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    for service in events::catalogue::names() {
        let event = format!("evt.{service}.anything.v1.7");
        let refused = operator.request(&event, b"{}".to_vec()).await.unwrap_err();
        assert!(matches!(refused, RequestError::Refused(_)), "{refused}");
    }
}

/// Sends the same requests as `nats stream backup` and `nats stream restore`.
#[tokio::test]
async fn the_operator_backs_the_stream_up_and_restores_it() {
    let declaration = declared();
    let (nats, operator) = server(&declaration).await;
    streams::apply(&operator, &declaration).await.unwrap();
    publish_event(&broker(&nats, "orders").await, &operator, "evt.orders.order_created.v1.7").await;

    let inbox = operator.client.new_inbox();
    let mut chunks = operator.client.subscribe(inbox.clone()).await.unwrap();
    let backup = operator.api("STREAM.SNAPSHOT.EVT", &json!({ "deliver_subject": inbox })).await.unwrap();
    let mut kept = Vec::new();
    loop {
        let chunk = tokio::time::timeout(ANSWER, chunks.next()).await.unwrap().unwrap();
        // An empty chunk marks the end.
        if chunk.payload.is_empty() {
            break;
        }
        // Flow control: the server waits for this reply when it is far ahead. The last chunk has no reply subject.
        if let Some(reply) = chunk.reply {
            operator.client.publish(reply, "".into()).await.unwrap();
        }
        kept.push(chunk.payload);
    }

    operator.api("STREAM.DELETE.EVT", &json!({})).await.unwrap();
    let restore = json!({ "config": backup["config"], "state": backup["state"] });
    let restore = operator.api("STREAM.RESTORE.EVT", &restore).await.unwrap();
    let subject = restore["deliver_subject"].as_str().unwrap();
    for chunk in kept {
        operator.request(subject, chunk.into()).await.unwrap();
    }
    operator.request(subject, Vec::new()).await.unwrap();
    let restored = operator.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    assert_eq!(restored["state"]["messages"], 1);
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
    assert!(streams::apply(&broker, &described).await.unwrap().applied);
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
    assert!(streams::apply(&broker, &declaration).await.unwrap().applied);

    let info = broker.api("CONSUMER.INFO.EVT.reports", &json!({})).await.unwrap();
    for node in cluster.nodes() {
        if node.monitor("/varz").await.unwrap()["server_name"] == info["cluster"]["leader"] {
            node.kill9().await;
        }
    }
    // The other two elect leaders first.
    let refused = wait::until("the consumer to be missed", Duration::from_secs(60), || async {
        match streams::plan(&broker, &declaration).await {
            Err(error) if error.to_string().ends_with("do not answer: reports") => Ok(error),
            seen => Err(format!("{seen:?}")),
        }
    });
    let refused = refused.await.unwrap();
    assert!(matches!(refused.downcast_ref(), Some(Failure::Unreachable(_))), "{refused:?}");
}

/// The operations stream republishes operational events on the heartbeat subject.
#[tokio::test]
async fn operational_events_are_republished_on_the_heartbeat_subject() {
    let (nats, operator) = server(&declared()).await;
    streams::apply(&operator, &declared()).await.unwrap();
    let mut subscription = operator.client.subscribe("mesh.ops.orders").await.unwrap();
    round_trip(&operator.client).await;
    let event = json!({ "kind": "event", "service": "orders", "event": "RelayStalled" }).to_string();
    let orders = client(&nats, "orders").await;
    orders.publish("mesh.ops.orders.events", event.clone().into()).await.unwrap();
    round_trip(&orders).await;
    let message = tokio::time::timeout(ANSWER, subscription.next()).await.unwrap().unwrap();
    assert_eq!(message.payload, event);
}

#[tokio::test]
async fn a_service_cannot_subscribe_to_another_services_replies() {
    let (nats, _operator) = server(&declared()).await;
    let payments = broker(&nats, "payments").await;
    let mut foreign_inbox = payments.client.subscribe("_INBOX_orders.>").await.unwrap();
    let mut events = payments.client.subscribe("evt.>").await.unwrap();
    round_trip(&payments.client).await;
    let orders = client(&nats, "orders").await;
    // The acknowledgement goes to the inbox of `orders`, which only `orders` may read.
    orders.publish("evt.orders.order_created.v1.7", "{}".into()).await.unwrap();
    round_trip(&orders).await;
    // Any message for `payments` would have arrived before this reply.
    round_trip(&payments.client).await;
    for subscription in [&mut foreign_inbox, &mut events] {
        let message = tokio::time::timeout(Duration::from_millis(1), subscription.next()).await;
        assert!(!matches!(message, Ok(Some(_))), "{message:?}");
    }
}

async fn client(nats: &Nats, user: &str) -> Client {
    let seed = std::fs::read_to_string(nats.creds_file(user).unwrap()).unwrap();
    let options = ConnectOptions::with_nkey(seed.trim().to_owned());
    let options = options.custom_inbox_prefix(format!("_INBOX_{user}")).request_timeout(Some(ANSWER));
    options.connect(nats.url()).await.unwrap()
}

/// Returns once the server has processed everything that the client sent before.
async fn round_trip(client: &Client) {
    client.request("$JS.API.STREAM.INFO.EVT", "".into()).await.unwrap();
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
    assert!(streams::apply(&broker, &declaration).await.unwrap().applied);
    connect(NatsTls::default()).await.unwrap_err();
    let saved_on_windows = |path: &Path| {
        let pem = std::fs::read_to_string(path).unwrap().replace('\n', "\r\n");
        let saved = path.with_added_extension("txt");
        std::fs::write(&saved, format!("\u{feff}{pem}")).unwrap();
        Some(saved)
    };
    let [nats_ca, nats_cert, nats_key] =
        [&files.authority, &files.certificate, &files.key].map(|path| saved_on_windows(path));
    connect(NatsTls { nats_ca, nats_cert, nats_key }).await.unwrap();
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
