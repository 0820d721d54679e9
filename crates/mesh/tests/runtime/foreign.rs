//! Tests consuming CloudEvents from producers outside the mesh.

use envelope::{RawMessage, bucket, ids};
use sagamesh::testing::{Running, TestBed};
use sagamesh::{DeadReason, Verdict};
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::foreign::from_source;
use crate::fixtures::operator::Operator;
use crate::probe::{Act, AnswerOpened, service};
use crate::world::{World, execute};

const REQUIREMENTS: &str = "cloudevents==2.2.0\ndeprecation==2.1.0\npackaging==26.4\npython-dateutil==4.0.0\n";

/// Prints the headers and body of two events with the same id and different sources, each in every content mode.
const PRODUCER: &str = r#"
import json, sys
from cloudevents.core.bindings import http
from cloudevents.core.v1.event import CloudEvent
messages = []
for n, source in enumerate(["https://partner.example/eu", "/partner/us"]):
    attributes = {"id": "A 17", "source": source, "type": "probe.opened.v1", "subject": sys.argv[1]}
    data = {"id": sys.argv[1], "n": n}
    event = CloudEvent(dict(attributes), data)
    as_bytes = CloudEvent({**attributes, "datacontenttype": "application/json"}, json.dumps(data).encode())
    modes = [http.to_structured_event(event), http.to_binary_event(event), http.to_structured_event(as_bytes)]
    written = [[list(mode.headers.items()), mode.body.decode()] for mode in modes]
    written.append([[], written[0][1]])
    messages += written if n == 0 else reversed(written)
print(json.dumps(messages))
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cloudevents_sdk_event_has_one_effect_across_content_modes() {
    let key = Uuid::from_u128(1).to_string();
    let packages = sagamesh_testkit::install::python_packages(REQUIREMENTS).await.unwrap();
    let mut python = tokio::process::Command::new("python3");
    let output = python.args(["-c", PRODUCER, &key]).env("PYTHONPATH", packages).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let messages: Vec<(Vec<(String, String)>, String)> = serde_json::from_slice(&output.stdout).unwrap();

    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    for (n, (headers, body)) in messages.into_iter().enumerate() {
        let subject = format!("evt.probe.opened.v1.{}", bucket(&key));
        world.publish(&RawMessage { subject, headers, body: body.into() }, &n.to_string()).await;
    }
    let running = world.run(service().subscribe(subscriber.clone())).await;
    // Eight messages and two answers.
    world.until_acknowledged(10).await;
    let handled: Vec<_> = subscriber.entries().iter().map(|entry| (entry.event_id, entry.n)).collect();
    assert_eq!(
        handled,
        [(ids::foreign("https://partner.example/eu", "A 17"), 0), (ids::foreign("/partner/us", "A 17"), 1)]
    );
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    assert_eq!(world.count("select count(distinct content) from mesh.inbox").await, 2);
    assert_eq!(world.stored().await[8].header("ce-correlationid"), key, "the answer is in the flow of the key");
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_uuid_from_two_sources_is_two_events_with_two_reactions() {
    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    for (copy, source) in ["/eu", "/us", "/eu", "/us"].into_iter().enumerate() {
        world.publish(&from_source(source, 7, 1), &copy.to_string()).await;
    }
    let running = world.run(service().subscribe(subscriber)).await;
    world.until_acknowledged(6).await;
    assert_eq!(world.count("select count(*) from effect").await, 2);
    for (answer, source) in world.stored().await[4..].iter().zip(["/eu", "/us"]) {
        assert_eq!(answer.id(), ids::derive(ids::of_source(Uuid::from_u128(7), source), "probe/answer-opened", 0));
        assert_eq!(answer.header("ce-causationid"), Uuid::from_u128(7).to_string());
    }
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_recorded_under_an_unscoped_uuid_stays_deduplicated() {
    let world = World::start().await;
    // The rows of an earlier release: events 1 to 8 are handled, 2 without a digest, and 9 is a dead letter.
    let earlier = AnswerOpened::script(|received| if received.event.n == 9 { Act::Reject } else { Act::Answer });
    let bed = TestBed::new(service().subscribe(earlier), world.pool().clone());
    for n in 1..=9 {
        let verdict = if n == 9 { Verdict::Dead(DeadReason::Rejected) } else { Verdict::Handled };
        assert_eq!(bed.deliver_message(from_source("/eu", n.into(), n).unscoped(), false).await[0].1, verdict);
        world.publish(&from_source("/eu", n.into(), n), &n.to_string()).await;
    }
    assert_eq!(world.count("select count(*) from mesh.inbox where event_id::text like '%-00000000000_'").await, 9);
    execute(world.pool(), "update mesh.inbox set content = null where event_id::text like '%2'").await;
    execute(world.pool(), "update mesh.dead_letter set headers = replace(headers, 'mesh-id-final', 'other')").await;
    world.publish(&from_source("/us", 1, 10), "of another producer").await;

    // With one worker, the backlog is offered a shared transaction.
    let subscriber = AnswerOpened::always();
    let mut config = world.config();
    config.process.concurrency = 1;
    let running = Running::start(service().subscribe(subscriber.clone()), config).await.unwrap();
    let handled = || subscriber.entries().iter().map(|entry| entry.n).collect::<Vec<_>>();
    // Ten messages and nine answers.
    world.until_acknowledged(19).await;
    Operator::of(&world).await.redrive(json!({ "reason": "rejected" }), 1).await;
    world.until_acknowledged(20).await;
    world.publish(&from_source("/eu", 9, 9), "after the redrive").await;
    world.until_acknowledged(21).await;
    assert_eq!(handled(), [10, 9]);
    assert_eq!(subscriber.entries()[1].answer, ids::derive(Uuid::from_u128(9), "probe/answer-opened", 0));
    running.stop().await.unwrap();
}
