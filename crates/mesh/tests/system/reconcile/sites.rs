//! Tests the site failover in `docs/another-site.md`: the second site's mirror becomes the stream.

use std::path::Path;
use std::time::Duration;

use nkeys::KeyPair;
use sagamesh_testkit::{Nats, NatsOptions, wait};
use serde_json::{Value, json};

use crate::fixtures::order::{assert_ordered, ids_once};
use crate::fixtures::reconcile::{assert_effects_once, compare, events, ids, until_settled, until_stored};
use crate::probe::{AnswerOpened, SERVICE, service};
use crate::world::{World, declare_stream, durable};

const PAGE: &str = include_str!("../../../../../docs/another-site.md");
const STREAM: &str = include_str!("../../../../../nats/stream.json");
/// A bucket of a service without a database.
const BUCKET: &str = include_str!("../../../../../nats/buckets/inbox_notifications.json");

/// The timeout for linking the sites and for the mirror to catch up. A server retries after ten seconds.
const LINKED_WITHIN: Duration = Duration::from_secs(60);

/// A nats-server with a JetStream domain of its own.
async fn site(domain: &str, home: &Path, leafnodes: Value) -> Nats {
    let jetstream = json!({ "store_dir": home.join("jetstream"), "sync_interval": "always", "domain": domain });
    let options = NatsOptions::new()
        .directory(home)
        .setting("server_name", json!(domain))
        .setting("jetstream", jetstream)
        .setting("leafnodes", leafnodes);
    Nats::start(options).await.unwrap()
}

/// Starts the first site, and a second one linked to it as the page describes.
async fn sites(first: &Path, second: &Path) -> (Nats, Nats) {
    let key = KeyPair::new_user();
    let listening = json!({ "host": "127.0.0.1", "port": -1, "authorization": { "nkey": key.public_key() } });
    let one = site("one", first, listening).await;
    let port = one.monitor("/varz").await.unwrap()["leaf"]["port"].as_u64().unwrap();
    let apart = ["evt.>", "mesh.>", "$SRV.>"];
    for field in ["deny_imports", "deny_exports"] {
        let documented = format!("{field}: [{}]", apart.join(", "));
        assert!(PAGE.contains(&documented), "the page does not say {documented}");
    }
    let remote = json!({
        "url": format!("nats-leaf://127.0.0.1:{port}"), "nkey": key.seed().unwrap(),
        "deny_imports": apart, "deny_exports": apart,
    });
    let two = site("two", second, json!({ "remotes": [remote] })).await;
    wait::until("a link between the sites", LINKED_WITHIN, || async {
        let links = two.monitor("/leafz").await.map_err(|error| error.to_string())?;
        if links["leafnodes"] == 1 { Ok(()) } else { Err(links.to_string()) }
    })
    .await
    .unwrap();
    (one, two)
}

/// Sends one request to the JetStream API.
async fn api(nats: &Nats, subject: &str, body: &Value) -> Value {
    let client = nats.admin().await.unwrap();
    let answer = client.request(format!("$JS.API.{subject}"), body.to_string().into()).await.unwrap();
    let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
    assert_eq!(answer["error"], Value::Null, "{subject}: {answer}");
    answer
}

fn declared(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn name(declared: &Value) -> &str {
    declared["name"].as_str().unwrap()
}

/// The second site's configuration for a declared stream: a mirror of the first site's, with no subjects of its own.
fn copy_of(declared: &Value, copies: u8) -> Value {
    let mut copy = declared.clone();
    let fields = copy.as_object_mut().unwrap();
    for field in ["subjects", "allow_atomic", "duplicate_window", "subject_delete_marker_ttl"] {
        fields.remove(field);
    }
    fields.insert("num_replicas".to_owned(), json!(copies));
    let mirror = json!({ "name": declared["name"], "external": { "api": "$JS.one.API" } });
    fields.insert("mirror".to_owned(), mirror);
    copy
}

async fn until_copied(nats: &Nats, stream: &str, last: u64) {
    wait::until("the copy", LINKED_WITHIN, || async {
        let info = api(nats, &format!("STREAM.INFO.{stream}"), &json!({})).await;
        if info["state"]["last_seq"] == last { Ok(()) } else { Err(info.to_string()) }
    })
    .await
    .unwrap();
}

/// Promotes the mirror, as the page's `nats stream edit` followed by `meshctl streams apply` does.
async fn take_over(nats: &Nats, declared: &Value) {
    let mut edited = copy_of(declared, 1);
    edited.as_object_mut().unwrap().remove("mirror");
    edited["subjects"] = declared["subjects"].clone();
    let update = format!("STREAM.UPDATE.{}", name(declared));
    api(nats, &update, &edited).await;
    api(nats, &update, declared).await;
}

#[test]
fn the_documented_mirror_matches_the_declared_stream() {
    let block = PAGE.split("```").find_map(|part| part.strip_prefix("json\n")).unwrap();
    assert_eq!(declared(block), copy_of(&declared(STREAM), 3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_mirror_gets_the_events_that_it_lacks() {
    const ENTRY: &str = "$KV.inbox_notifications.order";
    let [first, second] = [(); 2].map(|()| sagamesh_testkit::scratch::dir("site").unwrap());
    let (one, two) = sites(first.path(), second.path()).await;
    let stream = declared(STREAM);
    let bucket = declared(BUCKET);
    declare_stream(&one, &stream, &durable()).await;
    api(&one, &format!("STREAM.CREATE.{}", name(&bucket)), &bucket).await;
    for declared in [&stream, &bucket] {
        api(&two, &format!("STREAM.CREATE.{}", name(declared)), &copy_of(declared, 1)).await;
    }

    let mut world = World::around(one).await;
    let subscriber = AnswerOpened::always();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(&events(0..40)).await.unwrap();
    until_settled(&world, 40).await;
    world.nats.admin().await.unwrap().request(ENTRY, "sent".into()).await.unwrap();
    until_copied(&two, name(&stream), 80).await;
    until_copied(&two, name(&bucket), 1).await;
    // Events published from now on do not reach the second site before the first is lost.
    two.term().await.unwrap();
    running.publish(&events(40..60)).await.unwrap();
    until_settled(&world, 60).await;
    let before = world.stored().await;
    running.stop().await.unwrap();
    subscriber.clear_entries();
    // The first site is lost, and its server with it.
    world.nats = two;

    world.nats.restart().await.unwrap();
    for declared in [&stream, &bucket] {
        take_over(&world.nats, declared).await;
    }
    let consumer = json!({ "stream_name": name(&stream), "config": durable(), "action": "create" });
    api(&world.nats, &format!("CONSUMER.CREATE.{}.{SERVICE}", name(&stream)), &consumer).await;
    let running = world.run(service().subscribe(subscriber.clone())).await;

    let after = until_stored(&world, &ids(&before)).await;
    ids_once(&after);
    assert_ordered(&after);
    world.until_published().await;
    world.until_acknowledged(120).await;
    assert_effects_once(&world, 60).await;
    assert_eq!(subscriber.entries().len(), 0, "the inbox filters every duplicate");
    // Twenty events and their answers. The rest were in the mirror, at their original sequences.
    assert_eq!(compare(&world).await["republished_total"], 40);
    let entry = json!({ "last_by_subj": ENTRY });
    let entry = api(&world.nats, &format!("STREAM.MSG.GET.{}", name(&bucket)), &entry).await;
    assert_eq!(entry["message"]["seq"], 1, "{entry}");

    running.publish(&events(60..80)).await.unwrap();
    until_settled(&world, 80).await;
    running.stop().await.unwrap();
}
