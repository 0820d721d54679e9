//! Events as the official CloudEvents SDK for Python writes them.

use envelope::{RawMessage, bucket, ids};
use uuid::Uuid;

use crate::probe::{AnswerOpened, service};
use crate::world::World;

const REQUIREMENTS: &str = "cloudevents==2.2.0\ndeprecation==2.1.0\npackaging==26.4\npython-dateutil==4.0.0\n";

/// Prints the headers and the body of two events with one id from two sources, each in every mode.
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
async fn an_event_of_the_sdk_has_one_effect_in_whichever_modes_it_comes() {
    let key = Uuid::from_u128(1).to_string();
    let packages = testkit::install::python_packages(REQUIREMENTS).await.unwrap();
    let mut python = tokio::process::Command::new("python3");
    let output = python.args(["-c", PRODUCER, &key]).env("PYTHONPATH", packages).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let messages: Vec<(Vec<(String, String)>, String)> = serde_json::from_slice(&output.stdout).unwrap();

    let (world, subscriber) = (World::start().await, AnswerOpened::always());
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
