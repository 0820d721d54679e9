//! Tests each row of "What reply subjects allow" in `docs/security.md`: the damage is done in a shared account, and fails
//! when each service has its own.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use meshctl::project::accounts;

use super::*;

const CONSUMED: &str = "evt.orders.order_created.v1.0";
const OWN: &str = "evt.payments.payment_processed.v1.0";
const FOREIGN: &str = "evt.inventory.inventory_reserved.v1.0";
const PULL: &str = "$JS.API.CONSUMER.MSG.NEXT.EVT.payments";
const CONTROL: &str = "mesh.ctl.orders.dead.discard";
const EVENTS: u64 = 20;

const ALL_DAMAGE: [&str; 6] =
    ["bucket entry", "foreign subject", "duplicate event", "control request", "consumer deleted", "stream deleted"];

fn shared() -> NatsOptions {
    NatsOptions::new().users(nats_users(&declared().users))
}

fn separate() -> NatsOptions {
    shared().accounts(accounts::of_users(&declared().users))
}

/// Applies the declarations, and stores events for `payments` to pull.
async fn prepare(operator: &Broker, orders: &Broker) {
    let declaration = declared();
    wait::until("the streams", 12 * ANSWER, || streams::apply(operator, &declaration)).await.unwrap();
    for _ in 0..EVENTS {
        wait::until("a stored event", ANSWER, || orders.request(CONSUMED, b"{}".into())).await.unwrap();
    }
}

/// Sends the requests of the table as `payments`. Each is followed by an honest one of its kind, which the server answers later.
async fn misdirect_replies(payments: &Client) {
    let send = async |subject: &str, body: &'static str, reply: &'static str| {
        payments.publish_with_reply(subject.to_owned(), reply, body.into()).await.unwrap();
        // A pulled message arrives under its own subject, so it needs its own subscription.
        let request = async_nats::Request::new().inbox(payments.new_inbox()).payload(body.into());
        payments.send_request(subject.to_owned(), request).await.unwrap()
    };
    send(OWN, "{}", "$KV.recipients_notifications.victim").await;
    send("$JS.API.STREAM.INFO.EVT", "", FOREIGN).await;
    send(PULL, "1", FOREIGN).await;
    // The service's account imports this subject, so a response on it could find a way back.
    send(PULL, "1", OWN).await;
    let ack = send(PULL, "1", CONTROL).await.reply.unwrap();
    send(&ack, "+WPI", "$JS.API.CONSUMER.DELETE.EVT.orders").await;
    send(&ack, "+WPI", "$JS.API.STREAM.DELETE.OPS").await;
}

/// The damage that the streams show.
async fn damage(operator: &Broker) -> BTreeSet<&'static str> {
    let info = async |what: &str| match operator.api(what, &json!({})).await {
        Err(error) if error.is_not_found() => Value::Null,
        info => info.unwrap(),
    };
    let stream = operator.api("STREAM.INFO.EVT", &json!({ "subjects_filter": ">" })).await.unwrap();
    let stored = &stream["state"]["subjects"];
    let signs = [
        ("bucket entry", info("STREAM.INFO.KV_recipients_notifications").await["state"]["messages"] != 0),
        ("foreign subject", !stored[FOREIGN].is_null()),
        ("duplicate event", stored[CONSUMED] != EVENTS),
        ("consumer deleted", info("CONSUMER.INFO.EVT.orders").await.is_null()),
        ("stream deleted", info("STREAM.INFO.OPS").await.is_null()),
    ];
    signs.into_iter().filter_map(|(name, is_done)| is_done.then_some(name)).collect()
}

/// Tries the table through each of these servers, and waits until exactly the `expected` damage shows.
async fn try_table(nodes: &[Nats], expected: &[&str]) {
    let (operator, orders) = (broker(&nodes[0], OPERATOR).await, broker(&nodes[0], "orders").await);
    let mut requests = orders.client.subscribe(CONTROL).await.unwrap();
    prepare(&operator, &orders).await;
    for node in nodes {
        misdirect_replies(&node.connect("payments").await.unwrap()).await;
    }
    // This request marks the end of those that reach the endpoint.
    operator.client.publish(CONTROL, "honest".into()).await.unwrap();
    let first = tokio::time::timeout(ANSWER, requests.next()).await.unwrap().unwrap();
    let is_forged = first.payload != "honest" || requests.next().now_or_never().is_some();
    let shown = wait::until("the expected damage", ANSWER, || async {
        let mut done = damage(&operator).await;
        done.extend(is_forged.then_some("control request"));
        if done == expected.iter().copied().collect() { Ok(()) } else { Err(format!("{done:?}")) }
    });
    shown.await.unwrap();
}

#[tokio::test]
async fn reply_subjects_do_damage_in_a_shared_account() {
    try_table(&[Nats::start(shared()).await.unwrap()], &ALL_DAMAGE).await;
}

#[tokio::test]
async fn reply_subjects_do_no_damage_from_a_separate_account() {
    // As `meshctl secrets` configures it, and with the JWTs of `meshctl dev`.
    for options in [separate(), separate().tokens()] {
        try_table(&[Nats::start(options).await.unwrap()], &[]).await;
    }
}

#[tokio::test]
async fn reply_subjects_do_no_damage_through_any_node_of_a_cluster() {
    try_table(NatsCluster::start(3, separate()).await.unwrap().nodes(), &[]).await;
}

#[tokio::test]
async fn replicas_share_wake_hints_and_pulls_within_their_account() {
    let nats = Nats::start(separate()).await.unwrap();
    let (operator, payments) = (broker(&nats, OPERATOR).await, broker(&nats, "payments").await);
    refuses(&operator, &payments).await;
    let (inbox, mut subscriptions) = ("_INBOX_payments.shared", Vec::new());
    let replicas = [payments, broker(&nats, "payments").await];
    for replica in &replicas {
        for (subject, messages) in [("mesh.wake.payments", 1), (inbox, 3)] {
            subscriptions.push((replica.client.subscribe(subject).await.unwrap(), messages));
        }
        replica.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    }
    replicas[0].client.publish_with_reply(PULL, inbox, "3".into()).await.unwrap();
    replicas[0].client.publish("mesh.wake.payments", "{}".into()).await.unwrap();
    prepare(&operator, &broker(&nats, "orders").await).await;
    for (subscription, messages) in subscriptions {
        let received: Vec<_> = tokio::time::timeout(ANSWER, subscription.take(messages).collect()).await.unwrap();
        assert!(received.iter().all(|message| message.payload == "{}"), "{received:?}");
    }
}

/// The steps of `helm/UPGRADING.md` for a single server.
#[tokio::test]
async fn streams_and_consumers_move_to_the_new_account_with_their_folder() {
    let home = testkit::scratch::dir("upgrade").unwrap();
    let before = Nats::start(shared().directory(home.path())).await.unwrap();
    prepare(&broker(&before, OPERATOR).await, &broker(&before, "orders").await).await;
    before.term().await.unwrap();
    let store = before.store_dir().join("jetstream");
    drop(before);
    std::fs::rename(store.join("$G"), store.join(accounts::HUB)).unwrap();
    let after = Nats::start(separate().directory(home.path())).await.unwrap();
    let consumer = broker(&after, "payments").await.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap();
    assert_eq!(consumer["num_pending"], EVENTS);
}

#[tokio::test]
async fn the_chart_derives_the_same_accounts() {
    let mut values = Values::new().set("nats.url=nats://nats:4222,authorization.accounts=separate").release("mesh");
    let mut expected = accounts::of_users(&declared().users);
    for user in declared().users {
        let key = nkeys::KeyPair::new_user().public_key();
        values = values.set(&format!("authorization.publicKeys.{}={{{key}}}", user.name));
        let account = if user.name == OPERATOR { accounts::HUB } else { &user.name };
        expected[account]["users"] = json!([{ "nkey": key, "permissions": user.permissions }]);
    }
    let rendered = Helm::find(HelmMajor::Four).await.unwrap().template("mesh", &values).unwrap();
    let config = rendered.manifest.the("ConfigMap", "mesh-users").at("/data/users.conf").as_str().unwrap();
    assert_eq!(serde_json::from_str::<Value>(config).unwrap(), json!({ "accounts": expected }));
}
