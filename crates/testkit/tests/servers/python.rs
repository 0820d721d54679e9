//! Tests the guide's Python subscriber, which joins the mesh using only the published contracts.

use std::path::{Path, PathBuf};

use async_nats::{HeaderMap, jetstream};
use serde_json::{Value, json};
use testkit::{Nats, NatsOptions, NatsUser};
use tokio::process::Command;

/// Prints the verdict on every message of a folder.
const VERDICTS: &str = r#"
import json, pathlib, subscriber, sys
contracts = subscriber.Contracts(sys.argv[1], ["orders.order_cancelled"])
verdicts = {}
for path in sorted(pathlib.Path(sys.argv[1], "hostile").glob("*.json")):
    case = json.loads(path.read_bytes())
    data = case["body"].encode() if "body" in case else bytes.fromhex(case["body_hex"])
    try:
        contracts.read(case["subject"], case["headers"], data)
        verdicts[path.name] = "accepted"
    except subscriber.Parked as parked:
        verdicts[path.name] = parked.reason
print(json.dumps(verdicts))
"#;

/// Prints what a subscriber holds.
const STATE: &str = r#"
import json, sqlite3, sys
database = sqlite3.connect(sys.argv[1])
rows = lambda sql: [list(row) for row in database.execute(sql)]
print(json.dumps({
    "effects": rows("select fact, body from effect order by rowid"),
    "settled": rows("select count(*) from inbox"),
    "parked": rows("select reason, subject, hex(payload) from dead_letter order by id"),
}))
"#;

/// Prints the inbox's result for an event, its duplicate, one without an id, and one whose effect fails once.
const SETTLED: &str = r#"
import json, sqlite3, subscriber, sys
inbox = subscriber.Inbox(sys.argv[1])
def ended(occurrence, key):
    try:
        return inbox.settle({"occurrence": occurrence, "key": key, "fact": "orders.order_cancelled"}, {})
    except sqlite3.IntegrityError as error:
        return error.sqlite_errorname
print(json.dumps([ended("a", "k"), ended("a", "k"), ended(None, "k"), ended("b", None), ended("b", "k")]))
"#;

/// Runs the subscriber with a delayed client timeout, so that the server ends an empty fetch first. Normally the two are 0.1 ms
/// apart.
const LATE_TIMER: &str = r#"
import subscriber
from nats.aio.subscription import Subscription
next_msg = Subscription.next_msg
Subscription.next_msg = lambda self, timeout: next_msg(self, timeout + 30)
subscriber.main()
"#;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &str) -> Value {
    serde_json::from_slice(&std::fs::read(root().join(path)).unwrap()).unwrap()
}

/// An interpreter with the packages of the guide and the guide itself.
async fn python() -> Command {
    let requirements = std::fs::read_to_string(root().join("docs/guides/requirements.txt")).unwrap();
    let packages = testkit::install::python_packages(&requirements).await.unwrap();
    let path = std::env::join_paths([packages, root().join("docs/guides")]).unwrap();
    let mut command = Command::new("python3");
    command.env("PYTHONPATH", path).env("PYTHONDONTWRITEBYTECODE", "1").kill_on_drop(true).current_dir(root());
    command
}

async fn output(command: &mut Command) -> Value {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Puts a message of the corpus on the stream, under an id of its own for the server.
async fn publish(nats: &Nats, case: &Value, n: usize) {
    let mut headers = HeaderMap::new();
    for header in case["headers"].as_array().unwrap() {
        headers.append(header[0].as_str().unwrap(), header[1].as_str().unwrap());
    }
    headers.insert("Nats-Msg-Id", n.to_string());
    let (subject, body) = (case["subject"].as_str().unwrap(), case["body"].as_str().unwrap());
    let jetstream = jetstream::new(nats.admin().await.unwrap());
    let ack = jetstream.publish_with_headers(subject.to_owned(), headers, body.to_owned().into()).await.unwrap();
    assert!(!ack.await.unwrap().duplicate);
}

/// The guide's subscriber as the consumer `audit`, running until it is idle.
async fn audit(nats: &Nats, state: &Path) -> Command {
    audit_by(&["docs/guides/subscriber.py"], nats, state).await
}

/// The same, started by another `program`.
async fn audit_by(program: &[&str], nats: &Nats, state: &Path) -> Command {
    let mut subscriber = python().await;
    subscriber.args(program).args(["--durable", "audit", "--fact", "orders.order_cancelled"]);
    subscriber.args(["--until-idle", "--nats", &nats.url(), "--state"]).arg(state);
    subscriber
}

/// The durable consumer `audit`, as the guide declares it.
fn durable() -> String {
    let guide = std::fs::read_to_string(root().join("docs/guides/subscriber-in-python.md")).unwrap();
    let (_, rest) = guide.split_once("```json\n").unwrap();
    rest.split_once("```").unwrap().0.to_owned()
}

/// Starts a server with the shop's stream and that durable consumer.
async fn nats(options: NatsOptions) -> Nats {
    let nats = Nats::start(options).await.unwrap();
    let declared = testkit::scratch::dir("declared").unwrap();
    std::fs::create_dir(declared.path().join("consumers")).unwrap();
    std::fs::copy(root().join("nats/stream.json"), declared.path().join("stream.json")).unwrap();
    std::fs::write(declared.path().join("consumers/audit.json"), durable()).unwrap();
    nats.apply(declared.path()).await.unwrap();
    nats
}

#[tokio::test]
async fn the_reader_of_the_guide_comes_to_the_verdict_of_every_hostile_message() {
    let found = output(python().await.args(["-c", VERDICTS, "events"])).await;
    let found = found.as_object().unwrap();
    assert!(found.len() >= 40, "the corpus is where it should be");
    for (file, verdict) in found {
        assert_eq!(*verdict, read(&format!("events/hostile/{file}"))["verdict"], "{file}");
    }
}

#[tokio::test]
async fn the_guide_subscriber_handles_events_once_and_parks_unreadable_ones() {
    let nats = nats(NatsOptions::new()).await;
    let plain = read("events/hostile/body-plain.json");
    let broken = read("events/hostile/body-truncated.json");
    let samples = ["customer", "deadline", "out-of-stock", "payment-declined"];
    let bodies = samples.map(|name| read(&format!("events/schemas/orders.order_cancelled/v1/samples/{name}.json")));
    for (body, n) in bodies.iter().zip(1..) {
        let mut event = plain.clone();
        let headers = event["headers"].as_array_mut().unwrap();
        let id = headers.iter_mut().find(|header| header[0] == "ce-id").unwrap();
        id[1] = json!(format!("01999c3e-5a40-8d77-b0a1-00000000000{n}"));
        event["body"] = json!(body.to_string());
        publish(&nats, &event, n).await;
        publish(&nats, &event, 10 + n).await;
    }
    publish(&nats, &broken, 20).await;

    let state = testkit::scratch::dir("audit").unwrap();
    let file = state.path().join("audit.db");
    output(&mut audit(&nats, &file).await).await;

    let held = output(python().await.args(["-c", STATE]).arg(&file)).await;
    assert_eq!(held["settled"], json!([[4]]));
    let effects: Vec<Value> = held["effects"].as_array().unwrap().clone();
    let handled: Vec<Value> =
        effects.iter().map(|row| serde_json::from_str(row[1].as_str().unwrap()).unwrap()).collect();
    assert_eq!(handled, bodies);
    let bytes: String = broken["body"].as_str().unwrap().bytes().map(|byte| format!("{byte:02X}")).collect();
    assert_eq!(held["parked"], json!([[broken["verdict"], broken["subject"], bytes]]));
    let stream = jetstream::new(nats.admin().await.unwrap()).get_stream_no_info("EVT").await.unwrap();
    let info = stream.consumer_info("audit").await.unwrap();
    assert_eq!((info.num_pending, info.num_ack_pending), (0, 0), "everything is acknowledged");
}

/// nats-py raises a different error in this case than when its own timeout fires first.
#[tokio::test]
async fn the_subscriber_of_the_guide_outlives_a_fetch_that_the_server_ends_empty() {
    let nats = nats(NatsOptions::new()).await;
    let state = testkit::scratch::dir("audit").unwrap();
    output(&mut audit_by(&["-c", LATE_TIMER], &nats, &state.path().join("audit.db")).await).await;
}

/// Only a conflict on the id is a duplicate; other constraint violations are errors.
#[tokio::test]
async fn the_guide_inbox_treats_only_a_repeated_id_as_a_duplicate() {
    let state = testkit::scratch::dir("audit").unwrap();
    let ended = output(python().await.args(["-c", SETTLED]).arg(state.path().join("audit.db"))).await;
    let refused = "SQLITE_CONSTRAINT_NOTNULL";
    assert_eq!(ended, json!([true, false, refused, refused, true]));
}

/// The user has only the permissions needed to read its own durable consumer.
#[tokio::test]
async fn the_subscriber_of_the_guide_is_admitted_with_its_creds_file() {
    let user = NatsUser::new("audit")
        .publish(["$JS.API.CONSUMER.MSG.NEXT.EVT.audit", "$JS.ACK.EVT.audit.>", "$JS.ACK.*.*.EVT.audit.>"])
        .subscribe(["_INBOX_audit.>"]);
    let nats = nats(NatsOptions::new().users([user]).tokens()).await;
    publish(&nats, &read("events/hostile/body-plain.json"), 1).await;

    let state = testkit::scratch::dir("audit").unwrap();
    let file = state.path().join("audit.db");
    // As an editor on Windows saves it.
    let (creds, saved) =
        (std::fs::read_to_string(nats.creds_file("audit").unwrap()).unwrap(), file.with_extension("creds"));
    std::fs::write(&saved, format!("\u{feff}{}", creds.replace('\n', "\r\n"))).unwrap();
    output(audit(&nats, &file).await.arg("--creds").arg(saved)).await;
    let held = output(python().await.args(["-c", STATE]).arg(&file)).await;
    assert_eq!(held["settled"], json!([[1]]));
}
