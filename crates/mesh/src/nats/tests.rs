//! Tests the connection to NATS against real servers.

use std::time::Duration;

use sagamesh_testkit::nats::Operator;
use sagamesh_testkit::{Direction, Nats, NatsCluster, NatsOptions, NatsUser, Proxy, wait};

use super::*;

const DECLARATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../nats");

/// The timeout of every wait; only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

fn options(nats: &Nats, tls: NatsTls) -> BrokerOptions {
    BrokerOptions { url: nats.url(), credentials: None, tls }
}

async fn broker(options: BrokerOptions) -> Arc<Broker> {
    let context = ServiceContext::new("orders", "test", Arc::new(crate::base::clock::System));
    Broker::connect(options, context).await.unwrap()
}

/// Runs `work` while the clock stands still, so that a slow server cannot make it time out. Nothing passes a
/// [`Proxy`] meanwhile.
async fn without_timeouts<T>(work: impl Future<Output = T>) -> T {
    tokio::time::pause();
    // A paused clock jumps to the next timer unless a blocking task is running.
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv_timeout(PATIENCE));
    let output = work.await;
    tokio::time::resume();
    output
}

#[tokio::test]
async fn mutual_tls_needs_the_client_certificate_and_the_ca() {
    let nats = Nats::start(NatsOptions::new().mutual_tls()).await.unwrap();
    let files = nats.tls_files().unwrap();
    let ca = Some(files.authority.clone());
    let client = Some((files.certificate.clone(), files.key.clone()));
    let known = broker(options(&nats, NatsTls { ca: ca.clone(), client: client.clone() })).await;
    wait::until("an answer over TLS", PATIENCE, || async {
        if known.is_alive().await { Ok(()) } else { Err("no answer") }
    })
    .await
    .unwrap();

    // Connecting fails without a client certificate, and without the server's CA.
    for tls in [NatsTls { ca, client: None }, NatsTls { ca: None, client }] {
        let stranger = options(&nats, tls).identity(false).unwrap();
        stranger.connect(nats.url()).await.unwrap_err();
    }
}

#[tokio::test]
async fn a_process_that_starts_while_nats_is_down_is_ready_unless_it_is_refused_and_finds_a_server_with_tls_first() {
    use crate::base::lifecycle::{Check, Lifecycle};

    let tls_first = NatsOptions::new().mutual_tls().setting("tls/handshake_first", true.into());
    let nats = Nats::start(tls_first.users([NatsUser::new("orders")])).await.unwrap();
    let files = nats.tls_files().unwrap();
    let client = Some((files.certificate.clone(), files.key.clone()));
    let anonymous = options(&nats, NatsTls { ca: Some(files.authority.clone()), client: client.clone() });
    let known = BrokerOptions { credentials: Some(nats.creds_file("orders").unwrap().into()), ..anonymous.clone() };
    let distrustful = BrokerOptions { tls: NatsTls { ca: None, client }, ..known.clone() };
    nats.kill9().await;
    let mut processes = Vec::new();
    for (options, refusal) in [(known, None), (anonymous, Some("authorization")), (distrustful, Some("certificate"))] {
        let broker = broker(options).await;
        let lifecycle = Lifecycle::new();
        lifecycle.readiness().holds(Check::Schema);
        lifecycle.readiness().holds(Check::Database);
        crate::maintenance::upkeep::check_broker(&broker, &lifecycle).await;
        assert!(lifecycle.readiness().report().ready);
        processes.push((broker, lifecycle, refusal));
    }

    nats.restart().await.unwrap();
    for (broker, lifecycle, refusal) in &processes {
        let settled = wait::until("the server's answer", PATIENCE, || async {
            crate::maintenance::upkeep::check_broker(broker, lifecycle).await;
            lifecycle.readiness().holds(Check::Database);
            let report = lifecycle.readiness().report();
            let is_expected = match refusal {
                Some(refusal) => !report.ready && format!("{report:?}").contains(refusal),
                None => broker.is_alive().await,
            };
            if is_expected { Ok(()) } else { Err(format!("{report:?}")) }
        });
        settled.await.unwrap();
    }
}

#[tokio::test]
async fn tls_files_forbid_a_plaintext_connection() {
    let (open, closed) = tokio::join!(Nats::start(NatsOptions::new()), Nats::start(NatsOptions::new().mutual_tls()));
    let open = open.unwrap();
    let closed = closed.unwrap();
    let ca = Some(closed.tls_files().unwrap().authority.clone());
    let careful = options(&open, NatsTls { ca, client: None }).identity(false).unwrap();
    careful.connect(open.url()).await.unwrap_err();
    options(&open, NatsTls::default()).identity(false).unwrap().connect(open.url()).await.unwrap();
}

/// This happens when the variable that should hold the host is empty.
#[tokio::test]
async fn an_invalid_advertised_address_does_not_prevent_connecting() {
    let cluster = NatsCluster::start(2, NatsOptions::new().advertise(":4222")).await.unwrap();
    let options = BrokerOptions { url: cluster.url(), credentials: None, tls: NatsTls::default() };
    let broker = broker(options).await;
    let Connection { client, api, .. } = broker.connection();
    let answers = || async { if round_trip(&client, &api).await { Ok(()) } else { Err("no answer") } };
    wait::until("an answer", PATIENCE, answers).await.unwrap();
    // Failover to the other server still works.
    cluster.node(0).kill9().await;
    wait::until("an answer of the other", PATIENCE, answers).await.unwrap();
}

#[tokio::test]
async fn a_server_that_takes_bytes_and_answers_nothing_is_not_alive() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    let proxy = Proxy::start(nats.address()).await.unwrap();
    let orders = broker(BrokerOptions { url: proxy.through(&nats.url()), ..options(&nats, NatsTls::default()) }).await;
    orders.events().connected().await;
    let alive = || async { if orders.is_alive().await { Ok(()) } else { Err("no answer") } };
    wait::until("an answer even without the stream", PATIENCE, alive).await.unwrap();
    proxy.blackhole(Direction::ToClient);
    tokio::time::pause();
    assert!(!orders.is_alive().await);
    assert!(orders.events().is_connected(), "the client's own pings take longer to notice");
}

#[tokio::test]
async fn a_service_that_may_not_ask_about_the_stream_is_alive_and_refused_once() {
    let user = NatsUser::new("orders").publish(["mesh.ops.orders"]).subscribe(["_INBOX_orders.>"]);
    let nats = Nats::start(NatsOptions::new().users([user])).await.unwrap();
    let credentials = Some(nats.creds_file("orders").unwrap().into());
    let orders = broker(BrokerOptions { credentials, ..options(&nats, NatsTls::default()) }).await;
    orders.events().connected().await;
    assert!(without_timeouts(async { orders.is_alive().await && orders.is_alive().await }).await);
    assert_eq!(orders.events().refusals(), 1);
}

#[tokio::test]
async fn credentials_and_certificates_work_with_crlf_and_are_read_at_each_connect() {
    let operator = Operator::generate();
    let nats = Nats::start(operator.of(NatsOptions::new().mutual_tls()).unwrap()).await.unwrap();
    let files = nats.tls_files().unwrap();
    let directory = sagamesh_testkit::scratch::dir("crlf").unwrap();
    let saved = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text.replace('\n', "\r\n")).unwrap();
        path
    };
    let copy = |name, path: &PathBuf| saved(name, &std::fs::read_to_string(path).unwrap());
    let client = Some((copy("certificate", &files.certificate), copy("key", &files.key)));
    let tls = NatsTls { ca: Some(copy("ca", &files.authority)), client };
    let credentials = Some(saved("creds", &operator.admit("orders").unwrap().0));
    let identity = BrokerOptions { credentials, ..options(&nats, tls) };
    let first = identity.identity(false).unwrap();
    let second = identity.identity(false).unwrap();
    first.connect(nats.url()).await.unwrap();

    // The files are read when they are needed, and the server is verified by them.
    let other = Nats::start(NatsOptions::new().mutual_tls()).await.unwrap();
    copy("ca", &other.tls_files().unwrap().authority);
    let refused = second.connect(nats.url()).await.unwrap_err().to_string();
    assert!(refused.contains("certificate"), "{refused}");
}

#[test]
fn the_expiry_of_each_certificate_is_a_gauge_even_while_one_server_is_down() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let nats = runtime.block_on(Nats::start(NatsOptions::new().mutual_tls())).unwrap();
    let stopped = runtime.block_on(Nats::start(NatsOptions::new())).unwrap();
    runtime.block_on(stopped.kill9());
    let files = nats.tls_files().unwrap();
    let tls =
        NatsTls { ca: Some(files.authority.clone()), client: Some((files.certificate.clone(), files.key.clone())) };
    let options = BrokerOptions { url: format!("{},{}", stopped.url(), nats.url()), credentials: None, tls };
    let text = crate::base::metrics::Exposition::of(|| {
        runtime.block_on(async {
            let broker = broker(options).await;
            let lifecycle = crate::base::lifecycle::Lifecycle::new();
            let alive = || async { if broker.is_alive().await { Ok(()) } else { Err("no answer") } };
            wait::until("an answer", PATIENCE, alive).await.unwrap();
            without_timeouts(crate::maintenance::upkeep::check_broker(&broker, &lifecycle)).await;
        });
    });
    // The default of rcgen, which makes the certificates of tests.
    let expires = time::macros::datetime!(4096-01-01 0:00 UTC).unix_timestamp();
    for name in ["server", "authority", "client"] {
        let expected = format!("nats_certificate_expiry_timestamp_seconds{{certificate=\"{name}\"}} {expires}\n");
        assert!(text.contains(&expected), "{expected} in\n{text}");
    }
}

#[test]
fn a_list_of_servers_is_taken_apart() {
    let list = servers("nats://a:4222, nats://b:4223").unwrap();
    let hosts: Vec<_> = list.iter().map(|server| (server.host().to_owned(), server.port())).collect();
    assert_eq!(hosts, [("a".to_owned(), 4222), ("b".to_owned(), 4223)]);
    assert!(servers("nats://a:notaport").is_err());
}

/// This happens while a new credentials file is being written.
#[tokio::test]
async fn a_client_that_cannot_be_replaced_stays_in_use() {
    let operator = Operator::generate();
    let nats = Nats::start(operator.of(NatsOptions::new()).unwrap()).await.unwrap();
    let directory = sagamesh_testkit::scratch::dir("creds").unwrap();
    let file = directory.path().join("nats.creds");
    std::fs::write(&file, operator.admit("orders").unwrap().0).unwrap();
    let orders =
        broker(BrokerOptions { url: nats.url(), credentials: Some(file.clone()), tls: NatsTls::default() }).await;
    orders.events().connected().await;
    std::fs::write(&file, "-----BEGIN").unwrap();
    orders.replace(0).await.unwrap_err();
    assert!(without_timeouts(orders.is_alive()).await);
}

/// A replaced client's disconnects are not recorded. A task that still used it would not know that the server may have lost its
/// writes.
#[tokio::test]
async fn replacing_the_client_closes_it_and_counts_as_a_disconnect() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    let orders = broker(options(&nats, NatsTls::default())).await;
    orders.events().connected().await;
    let seen = orders.events().disconnects();
    let mut subscription = orders.connection().client.subscribe("kept").await.unwrap();
    orders.replace(0).await.unwrap();
    assert!(orders.events().disconnects() > seen);
    let end = tokio::time::timeout(PATIENCE, futures_util::StreamExt::next(&mut subscription)).await;
    assert!(end.unwrap().is_none());
}

#[tokio::test]
async fn an_ack_connection_never_reconnects() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    nats.apply(DECLARATIONS).await.unwrap();
    let proxy = Proxy::start(nats.address()).await.unwrap();
    let orders = broker(BrokerOptions { url: proxy.through(&nats.url()), ..options(&nats, NatsTls::default()) }).await;
    orders.events().connected().await;
    let acks = AckConnection::open(&orders, "orders").await.unwrap();
    assert!(acks.acknowledge("place".into()).await && !acks.is_ending());

    proxy.reset();
    wait::until("its end, and the return of the other", PATIENCE, || async {
        let is_refused = !acks.acknowledge("place".into()).await;
        let is_back = orders.events().disconnects() > 0 && orders.is_alive().await;
        if is_refused && acks.is_ending() && is_back { Ok(()) } else { Err(format!("{is_refused}, {is_back}")) }
    })
    .await
    .unwrap();
    assert_eq!(proxy.accepted(), 3, "two at first, and the client of the process once more");
}

/// Proxies to one server stand for the nodes of a cluster.
#[tokio::test]
async fn an_ack_connection_uses_another_node_when_one_refuses() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    nats.apply(DECLARATIONS).await.unwrap();
    let nodes = [Proxy::start(nats.address()).await.unwrap(), Proxy::start(nats.address()).await.unwrap()];
    let url = nodes.each_ref().map(|node| node.through(&nats.url())).join(",");
    let orders = broker(BrokerOptions { url, ..options(&nats, NatsTls::default()) }).await;
    orders.events().connected().await;
    nodes.iter().find(|node| node.accepted() == 1).unwrap().refuse().await;

    AckConnection::open(&orders, "orders").await.unwrap();
    assert_eq!(nodes.each_ref().map(Proxy::accepted), [1, 1]);
}

#[tokio::test]
async fn an_ack_connection_does_not_wait_for_an_unresponsive_node() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    nats.apply(DECLARATIONS).await.unwrap();
    let orders = broker(options(&nats, NatsTls::default())).await;
    orders.events().connected().await;
    let [first, second] = [Proxy::start(nats.address()).await.unwrap(), Proxy::start(nats.address()).await.unwrap()];
    let pool = [&first, &second].map(|node| node.through(&nats.url()));
    orders.connection().client.set_server_pool(pool.to_vec()).await.unwrap();
    first.blackhole(Direction::ToClient);
    second.blackhole(Direction::ToClient);

    // Only the first responds, and only once the second is being tried, so sequential attempts would fail.
    let (acks, ()) = tokio::join!(AckConnection::open(&orders, "orders"), async {
        wait::until("the second to be tried", PATIENCE, || async {
            if second.accepted() == 1 { Ok(()) } else { Err("not yet") }
        })
        .await
        .unwrap();
        first.heal().await.unwrap();
    });
    acks.unwrap();
}

#[tokio::test]
async fn an_ack_connection_fails_if_the_consumer_does_not_respond() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    let orders = broker(options(&nats, NatsTls::default())).await;
    orders.events().connected().await;
    let refused = AckConnection::open(&orders, "orders").await.unwrap_err();
    assert_eq!(refused.to_string(), "the durable consumer does not respond over it");
}

#[tokio::test]
async fn an_ack_connection_ends_when_its_node_is_partitioned() {
    /// After this long the test fires the probe's timeout.
    const SEEMS_UNANSWERED: Duration = Duration::from_secs(1);
    let cluster = NatsCluster::start(3, NatsOptions::new().linked()).await.unwrap();
    cluster.apply(DECLARATIONS).await.unwrap();
    let orders = broker(options(cluster.node(0), NatsTls::default())).await;
    orders.events().connected().await;
    // Another node may be quicker to answer.
    orders.connection().client.set_server_pool(cluster.node(0).url()).await.unwrap();
    let acks = wait::until("a leader to answer", PATIENCE, || AckConnection::open(&orders, "orders")).await.unwrap();

    cluster.isolate(0);
    // On a busy machine, the reply to a probe may only have been late.
    let begun = std::time::Instant::now();
    while !acks.is_ending() {
        assert!(begun.elapsed() < PATIENCE, "no probe has ended the connection");
        let unanswered = wait::until("a probe that is not answered", PATIENCE, || async {
            let mut probe = Box::pin(acks.probe("orders"));
            match tokio::time::timeout(SEEMS_UNANSWERED, &mut probe).await {
                Err(_) => Ok(Some(probe)),
                Ok(()) if acks.is_ending() => Ok(None),
                Ok(()) => Err("the durable answers"),
            }
        });
        if let Some(probe) = unanswered.await.unwrap() {
            tokio::time::pause();
            tokio::time::advance(patience::limit(ACK_TIMEOUT)).await;
            tokio::time::resume();
            probe.await;
        }
    }
    assert!(acks.acknowledge("place".into()).await, "the node itself would take them all");
}

/// The server may disconnect a user before its new file has arrived: Kubernetes takes a minute to update one.
#[tokio::test]
async fn a_revoked_user_reconnects_with_new_credentials() {
    let operator = Operator::generate();
    let nats = Nats::start(operator.of(NatsOptions::new()).unwrap()).await.unwrap();
    let directory = sagamesh_testkit::scratch::dir("creds").unwrap();
    let file = directory.path().join("nats.creds");
    let [(first, old), (second, new)] = ["orders", "orders"].map(|name| operator.admit(name).unwrap());
    std::fs::write(&file, first).unwrap();
    let tls = NatsTls::default();
    let orders = broker(BrokerOptions { url: nats.url(), credentials: Some(file.clone()), tls }).await;
    let connected_as = async |user: &str| {
        wait::until("the connection of a user", PATIENCE, || async {
            let state = nats.monitor("/connz?auth=true").await.map_err(|error| error.to_string())?;
            let found = state["connections"].to_string().contains(user) && orders.is_alive().await;
            if found { Ok(()) } else { Err(state["connections"].to_string()) }
        })
        .await
        .unwrap();
    };
    connected_as(&old).await;

    let (name, accounts) = operator.revoking(&[&old]).unwrap();
    nats.reconfigure(name, accounts).await.unwrap();
    wait::until("an end of the connection", PATIENCE, || async {
        if orders.events().is_connected() { Err("it is there") } else { Ok(()) }
    })
    .await
    .unwrap();
    std::fs::write(&file, second).unwrap();
    connected_as(&new).await;
}
