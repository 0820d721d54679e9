//! Verbs against a server that nobody serves from: exit codes and findings.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

#[path = "verbs/dead_letters.rs"]
mod dead_letters;

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use async_nats::{HeaderMap, jetstream};
use futures_util::StreamExt;
use meshctl::declaration::Declaration;
use meshctl::dev::servers::nats_users;
use meshctl::permissions::OPERATOR;
use serde_json::{Value, json};
use testkit::{Nats, NatsCluster, NatsOptions, wait};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStderr, Command};
use tokio::time::timeout;
use uuid::Uuid;

/// Where verbs look, and as whom.
struct Caller {
    url: String,
    creds: Option<String>,
}

impl Caller {
    fn of(nats: &Nats) -> Self {
        let creds = nats.creds_file(OPERATOR).unwrap().to_str().unwrap().to_owned();
        Self { url: nats.url(), creds: Some(creds) }
    }

    /// A verb as it is typed in a shell with these variables and no others of ours.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.args(arguments).stdin(Stdio::null()).env("MESH_NATS_URL", &self.url);
        command.env_remove("MESH_STATE_DIR").env_remove("MESH_NATS_CREDS");
        if let Some(creds) = &self.creds {
            command.env("MESH_NATS_CREDS", creds);
        }
        command
    }

    /// The exit code of a verb, and its output as JSON where it has any.
    async fn run(&self, arguments: &[&str]) -> (i32, Value) {
        let output = self.command(arguments).arg("--json").output().await.unwrap();
        (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// The exit code of a verb, and what it says on standard error.
    async fn says(&self, arguments: &[&str]) -> (i32, String) {
        let output = self.command(arguments).output().await.unwrap();
        (output.status.code().unwrap(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    async fn code(&self, arguments: &[&str]) -> i32 {
        self.run(arguments).await.0
    }
}

/// Lets the declared users in, and nobody else.
fn closed() -> NatsOptions {
    let nats = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats");
    NatsOptions::new().users(nats_users(&Declaration::load(&nats).unwrap().users))
}

async fn closed_server() -> Nats {
    Nats::start(closed()).await.unwrap()
}

/// The state of a check by name.
fn state<'a>(findings: &'a Value, name: &str) -> &'a str {
    let checks = findings["checks"].as_array().unwrap();
    checks.iter().find(|check| check["name"] == name).map_or("absent", |check| check["state"].as_str().unwrap())
}

#[tokio::test]
async fn plan_apply_and_diff_end_with_what_they_found() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "plan"]).await, 0);
    assert_eq!(caller.code(&["streams", "diff"]).await, 1);
    assert_eq!(caller.code(&["flows", "show", "0198c2f0-0000-7000-8000-000000000001"]).await, 1, "there is no stream");
    let (code, applied) = caller.run(&["streams", "apply"]).await;
    assert_eq!((code, &applied["applied"]), (0, &json!(true)));
    assert_eq!(caller.code(&["streams", "diff"]).await, 0);
    assert_eq!(caller.code(&["flows", "show", "0198c2f0-0000-7000-8000-000000000001"]).await, 1, "there is no fact");
}

#[tokio::test]
async fn doctor_tells_an_empty_server_from_a_deserted_one() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    let (code, empty) = caller.run(&["doctor"]).await;
    assert_eq!(code, 1);
    for (check, expected) in [
        ("broker", "ok"),
        ("server version", "ok"),
        ("disk sync", "skipped"),
        ("permissions", "ok"),
        ("stream EVT", "failed"),
        ("consumer payments", "failed"),
        ("service payments", "failed"),
    ] {
        assert_eq!(state(&empty, check), expected, "{check}");
    }
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let (code, deserted) = caller.run(&["doctor", "--monitor-url", &nats.monitor_url()]).await;
    assert_eq!((code, &deserted["healthy"]), (1, &json!(false)));
    for (check, expected) in [
        ("disk sync", "ok"),
        ("stream EVT", "ok"),
        ("consumer payments", "ok"),
        ("delivery to payments", "failed"),
        ("service payments", "failed"),
    ] {
        assert_eq!(state(&deserted, check), expected, "{check}");
    }
}

/// `meshctl flows tail | head -1` ends with `head`, and not with the next fact.
#[tokio::test]
async fn who_follows_facts_ends_with_its_reader() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let mut tail = caller.command(&["flows", "tail"]);
    let mut tail = tail.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    drop(tail.stdout.take());
    let ended = tokio::time::timeout(Duration::from_secs(60), tail.wait()).await;
    assert_eq!(ended.unwrap().unwrap().code(), Some(0));
}

/// Stores what is no fact, which whoever follows the stream is told by its subject.
async fn store(nats: &Nats, subject: &str) {
    let stream = jetstream::new(nats.admin().await.unwrap());
    stream.publish(subject.to_owned(), "no fact".into()).await.unwrap().await.unwrap();
}

/// The next line that names it. Nothing when whoever says them has ended.
async fn named(said: &mut Lines<BufReader<ChildStderr>>, what: &str) -> Option<String> {
    while let Some(line) = said.next_line().await.unwrap() {
        if line.contains(what) {
            return Some(line);
        }
    }
    None
}

/// How long it may take until what comes after an outage is told.
const TOLD_WITHIN: Duration = Duration::from_secs(90);

/// What looks alive and stands still is the one thing that nobody notices.
#[tokio::test]
async fn tail_resumes_after_an_outage() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    store(&nats, "evt.before.it.v1.0").await;
    let mut tail = caller.command(&["flows", "tail", "--all"]);
    let mut tail = tail.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut said = BufReader::new(tail.stderr.take().unwrap()).lines();
    assert!(timeout(TOLD_WITHIN, named(&mut said, "evt.before.it.v1.0")).await.unwrap().is_some());
    nats.kill9().await;
    assert!(timeout(TOLD_WITHIN, named(&mut said, "the connection to NATS is lost")).await.unwrap().is_some());
    nats.restart().await.unwrap();
    store(&nats, "evt.after.it.v1.0").await;
    let told = timeout(TOLD_WITHIN, named(&mut said, "evt.after.it.v1.0")).await;
    assert!(told.is_ok(), "it stands still and says nothing");
    assert!(told.unwrap().is_some(), "it has ended");
}

/// The consumer is gone with the server. It had delivered nothing, so its successor cannot start after a delivery.
#[tokio::test]
async fn who_follows_what_comes_next_is_told_nothing_older_after_an_outage() {
    const FLOW: &str = "0198c2f0-0000-7000-8000-000000000001";
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let bucket = envelope::bucket(FLOW);
    store(&nats, &format!("evt.before.it.v1.{bucket}")).await;
    // The last one is none for who follows the flow.
    store(&nats, &format!("evt.before.it.v1.{}", (bucket + 1) % envelope::BUCKETS)).await;
    let verbs: [&[&str]; 2] = [&["flows", "tail"], &["flows", "tail", "--flow", FLOW]];
    let tails = verbs.map(|verb| {
        caller.command(verb).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    });
    let admin = nats.admin().await.unwrap();
    let both_wait = wait::until("two readers that wait", TOLD_WITHIN, || async {
        let listed = admin.request("$JS.API.CONSUMER.LIST.EVT", "".into()).await.unwrap();
        let listed: Value = serde_json::from_slice(&listed.payload).unwrap();
        let consumers = listed["consumers"].as_array().unwrap();
        let waiting = consumers.iter().filter(|consumer| consumer["num_waiting"] != 0).count();
        if waiting == tails.len() { Ok(()) } else { Err(listed.to_string()) }
    });
    both_wait.await.unwrap();
    nats.kill9().await;
    nats.restart().await.unwrap();
    store(&nats, &format!("evt.after.it.v1.{bucket}")).await;
    for mut tail in tails {
        let mut said = BufReader::new(tail.stderr.take().unwrap()).lines();
        let told = timeout(TOLD_WITHIN, named(&mut said, "evt.")).await;
        assert!(told.is_ok(), "it stands still and says nothing");
        let line = told.unwrap().unwrap_or_default();
        assert!(line.contains("evt.after.it"), "{line}");
    }
}

/// Somebody changes a consumer by hand.
async fn drift(nats: &Nats, consumer: &str, field: &str, value: Value) {
    let declared = Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap();
    let mut config = declared.consumers[consumer].clone();
    config.insert(field.to_owned(), value);
    let request = json!({ "stream_name": "EVT", "config": config, "action": "update" });
    let subject = format!("$JS.API.CONSUMER.CREATE.EVT.{consumer}");
    let reply = nats.admin().await.unwrap().request(subject, request.to_string().into()).await.unwrap();
    let reply: Value = serde_json::from_slice(&reply.payload).unwrap();
    assert!(reply["error"].is_null(), "{reply}");
}

#[tokio::test]
async fn doctor_calls_what_is_wrong_by_its_name_and_says_what_to_do() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    let found = async || {
        let (_, findings) = caller.run(&["doctor"]).await;
        let checks = findings["checks"].as_array().unwrap();
        let check = checks.iter().find(|check| check["name"] == "consumer payments").unwrap();
        let text = |member: &str| check[member].as_str().unwrap_or_default().to_owned();
        (text("finding"), text("detail"), text("remedy"))
    };
    let (finding, _, remedy) = found().await;
    assert_eq!((finding.as_str(), remedy.as_str()), ("asset_missing", "run `meshctl streams apply`"));
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    assert_eq!(found().await.0, "");
    drift(&nats, "payments", "max_ack_pending", json!(7)).await;
    let (finding, detail, remedy) = found().await;
    assert_eq!((finding.as_str(), detail.contains("max_ack_pending")), ("asset_drifted", true), "{detail}");
    assert_eq!(remedy, "look with `meshctl streams diff`, then `meshctl streams apply`");
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    assert_eq!(found().await.0, "");
}

/// Two of three servers go on without it, and nobody else says that one more may not be lost.
#[tokio::test]
async fn doctor_names_the_server_whose_copy_of_the_stream_is_behind() {
    let cluster = NatsCluster::start(3, NatsOptions::new()).await.unwrap();
    cluster.apply(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).await.unwrap();
    let caller = Caller { url: cluster.url(), creds: None };
    let until_seen = async |expected: &str, named: &str| {
        let seen = wait::until("the copies to be judged", Duration::from_secs(120), || async {
            let (_, findings) = caller.run(&["doctor"]).await;
            let checks = findings["checks"].as_array().cloned().unwrap_or_default();
            let copies = checks.into_iter().find(|check| check["name"] == "copies of EVT").unwrap_or_default();
            let is_named = copies["detail"].as_str().is_some_and(|detail| detail.contains(named));
            if copies["state"] == expected && is_named { Ok(()) } else { Err(findings.to_string()) }
        });
        seen.await.unwrap();
    };
    until_seen("ok", "all 3 agree").await;
    let away = cluster.node(2).monitor("/varz").await.unwrap()["server_name"].as_str().unwrap().to_owned();
    cluster.node(2).kill9().await;
    until_seen("warning", &away).await;
}

#[tokio::test]
async fn doctor_finds_a_server_that_lets_everybody_do_everything() {
    let nats = Nats::start(NatsOptions::new().default_sync()).await.unwrap();
    let caller = Caller { url: nats.url(), creds: None };
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let (code, findings) = caller.run(&["doctor", "--monitor-url", &nats.monitor_url()]).await;
    assert_eq!(code, 1);
    assert_eq!(state(&findings, "permissions"), "failed");
    assert_eq!(state(&findings, "disk sync"), "warning");
    // The probe itself left nothing behind.
    let mut stream = jetstream::new(nats.admin().await.unwrap()).get_stream("EVT").await.unwrap();
    assert_eq!(stream.info().await.unwrap().state.messages, 0);
}

#[tokio::test]
async fn what_cannot_be_reached_ends_with_3_and_what_cannot_be_used_with_2() {
    let nats = closed_server().await;
    let stranger = Caller { url: nats.url(), creds: None };
    assert_eq!(stranger.code(&["streams", "diff"]).await, 3);
    let nobody = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    assert_eq!(nobody.code(&["outbox", "status"]).await, 3);
    assert_eq!(nobody.code(&["doctor"]).await, 1, "a mesh that does not answer is a finding");
    let shapeless = Caller { url: nats.url(), creds: Some("/dev/null".to_owned()) };
    assert_eq!(shapeless.code(&["streams", "diff"]).await, 2);
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["outbox", "status", "orders"]).await, 3, "no service runs");
    assert_eq!(caller.code(&["streams", "diff", "--dir", "/nonexistent"]).await, 2);
    assert_eq!(caller.code(&["order"]).await, 2, "the address of orders is not known");
    assert_eq!(caller.code(&["nonsense"]).await, 2);
}

#[tokio::test]
async fn what_stands_on_the_command_line_counts_more_than_a_variable() {
    let nats = closed_server().await;
    let (caller, url) = (Caller::of(&nats), nats.url());
    let url = url.as_str();
    let cases: [(&[&str], i32); 4] = [
        // Of two variables that of the run counts, and there is no such run.
        (&["streams", "plan"], 3),
        (&["streams", "plan", "--nats-url", url], 0),
        (&["--nats-url", url, "streams", "plan"], 0),
        (&["streams", "plan", "--nats-url", url, "--state-dir", "/nonexistent"], 3),
    ];
    for (arguments, code) in cases {
        let output = caller.command(arguments).env("MESH_STATE_DIR", "/nonexistent").output().await.unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[tokio::test]
async fn a_password_in_an_address_is_refused_and_never_printed() {
    let caller = Caller { url: "nats://kim:secret@127.0.0.1:1".to_owned(), creds: None };
    for (arguments, code) in [(["streams", "diff"], 2), (["doctor", "--json"], 2), (["doctor", "--help"], 0)] {
        let output = caller.command(&arguments).output().await.unwrap();
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {printed}");
        assert!(!printed.contains("secret"), "{arguments:?}: {printed}");
    }
}

#[tokio::test]
async fn who_cannot_be_reached_over_http_is_named_with_the_cause() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    let (code, said) = caller.says(&["order", "--orders-url", "http://127.0.0.1:1"]).await;
    assert!(code == 3 && said.contains("orders does not answer") && said.contains("refused"), "{code}: {said}");
}

/// Answers like a service that is asked on `who` what it answers, which is `verb`: with this, or with an error.
async fn answer_as(nats: &Nats, service: &str, who: &'static str, verb: &str, answer: Result<Value, &str>) {
    let client = nats.connect(service).await.unwrap();
    let subject = format!("mesh.ctl.{service}.{verb}");
    let mut infos = client.subscribe(who).await.unwrap();
    let mut questions = client.subscribe(subject.clone()).await.unwrap();
    // The server has taken both when it answers this, be it that nobody is there.
    let _ = client.request("$JS.API.STREAM.INFO.EVT", "".into()).await;
    let info = json!({ "name": service, "endpoints": [{ "subject": subject }] }).to_string();
    let mut headers = HeaderMap::new();
    if let Err(error) = &answer {
        headers.insert("Nats-Service-Error", *error);
    }
    let answer = answer.unwrap_or_default().to_string();
    tokio::spawn(async move {
        loop {
            let (request, headers, answer) = tokio::select! {
                request = infos.next() => (request, HeaderMap::new(), info.clone()),
                request = questions.next() => (request, headers.clone(), answer.clone()),
            };
            let Some(reply) = request.and_then(|request| request.reply) else { return };
            client.publish_with_headers(reply, headers, answer.into()).await.unwrap();
        }
    });
}

/// Answers like an `orders` that has given nothing up, and that is asked on `who` what it answers.
async fn answer_as_orders(nats: &Nats, who: &'static str) {
    answer_as(nats, "orders", who, "dead.list", Ok(json!({ "letters": [], "next_cursor": null }))).await;
}

/// A service that is not installed, or is down, takes nothing from what the others say.
#[tokio::test]
async fn a_verb_does_its_work_with_those_that_answer_and_ends_with_3_for_the_others() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    answer_as_orders(&nats, "$SRV.INFO").await;
    let nothing = |silent: &[&str]| {
        let mut list = json!({ "letters": [], "more": [], "refused": {}, "jetstream_away": false });
        list["silent"] = json!(silent);
        list
    };
    let others = ["inventory", "notifications", "payments"];
    assert_eq!(caller.run(&["dead", "list"]).await, (3, nothing(&others)));
    let (_, said) = caller.says(&["dead", "list"]).await;
    assert!(said.contains("no answer from inventory, notifications, payments"), "{said}");
    assert_eq!(caller.run(&["dead", "list", "--service", "orders"]).await, (0, nothing(&[])));
}

/// Of a loss of the stream every service tells for itself.
#[tokio::test]
async fn what_one_service_cannot_say_hides_nothing_of_the_others() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    let compared = json!({
        "service": "orders", "state": "done", "cause": "reconnect", "checked": 200, "lost": 3, "republished": 3, "error": null,
        "verified_seconds_ago": 15.0,
    });
    answer_as(&nats, "orders", "$SRV.INFO", "reconcile", Ok(compared.clone())).await;
    answer_as(&nats, "payments", "$SRV.INFO", "reconcile", Err("the database does not answer")).await;
    for verb in [&["reconcile", "--last"][..], &["reconcile"]] {
        assert_eq!(caller.run(verb).await, (1, json!([compared])), "{verb:?}");
        let (_, said) = caller.says(verb).await;
        assert!(said.contains("payments cannot say: the database does not answer"), "{said}");
    }
}

/// What can be mended is not held up by a service that has just lost its database.
#[tokio::test]
async fn an_operation_is_done_where_it_can_be_and_says_how_the_others_are_asked_again() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    for (noun, verb) in [("dead", "redrive"), ("outbox", "retry")] {
        let preview = json!({
            "service": "orders", "action": verb, "token": Uuid::from_u128(1), "eligible": 2, "included": 0, "discarded": 0,
            "already_settled": 0, "too_old": 0, "unknown_subscribers": {}, "blocked": 0, "more": false,
        });
        let done = json!({
            "service": "orders", "operation_id": Uuid::from_u128(2), "action": verb, "state": "finished", "stop_reason": null,
            "reason": "mended", "requested_by": "kim", "requested_at": "2026-01-31T09:30:00Z", "total": 2,
            "outcomes": { "settled": 2 }, "troubles": [],
        });
        let asked = format!("{noun}.preview");
        answer_as(&nats, "orders", "$SRV.INFO", &asked, Ok(preview.clone())).await;
        answer_as(&nats, "orders", "$SRV.INFO", &format!("{noun}.{verb}"), Ok(done.clone())).await;
        answer_as(&nats, "payments", "$SRV.INFO", &asked, Err("the database does not answer")).await;

        assert_eq!(caller.run(&[noun, verb, "--all", "--dry-run"]).await, (1, json!([preview])), "{noun}");
        assert_eq!(caller.run(&[noun, verb, "--all", "--yes"]).await, (1, json!([done])), "{noun}");
        let (_, said) = caller.says(&[noun, verb, "--all", "--yes"]).await;
        assert!(said.contains("payments cannot say: the database does not answer"), "{said}");
        assert!(said.contains("`--service payments`"), "{said}");
        let (code, said) = caller.says(&[noun, verb, "--service", "payments", "--yes"]).await;
        assert!(code == 1 && said.contains("cannot ask payments what it would do"), "{code}: {said}");
    }
}

/// One that is busy when all are asked, and answers later than the others.
#[tokio::test]
async fn who_should_answer_is_asked_by_name_before_it_is_called_silent() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    answer_as_orders(&nats, "$SRV.INFO.orders").await;
    let (_, listed) = caller.run(&["dead", "list"]).await;
    assert_eq!(listed["silent"], json!(["inventory", "notifications", "payments"]), "{listed}");
}

/// Services answer over plain NATS. Who else there should be is not known then, and that is said.
#[tokio::test]
async fn services_are_asked_while_jetstream_is_away() {
    let nats = Nats::start(closed().setting("jetstream", json!(false))).await.unwrap();
    let caller = Caller::of(&nats);
    answer_as_orders(&nats, "$SRV.INFO").await;
    let (code, listed) = caller.run(&["dead", "list"]).await;
    assert_eq!((code, &listed["letters"], &listed["jetstream_away"]), (3, &json!([]), &json!(true)), "{listed}");
    let (_, said) = caller.says(&["dead", "list"]).await;
    assert!(said.contains("JetStream is unavailable"), "{said}");

    let (code, found) = caller.run(&["doctor"]).await;
    assert_eq!(code, 1);
    for (check, expected) in
        [("JetStream", "failed"), ("permissions", "ok"), ("stream EVT", "absent"), ("service payments", "failed")]
    {
        assert_eq!(state(&found, check), expected, "{check}");
    }
}

/// What a team declares in its own repository is applied with what the platform does.
#[tokio::test]
async fn the_folder_of_a_team_stands_beside_that_of_the_platform() {
    let nats = closed_server().await;
    let caller = Caller::of(&nats);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let [platform, team] = ["nats", "examples/loyalty/nats"].map(|part| root.join(part).to_str().unwrap().to_owned());
    assert_eq!(caller.code(&["streams", "apply", "--dir", &platform, "--dir", &team]).await, 0);
    assert_eq!(caller.code(&["streams", "diff", "--dir", &team, "--dir", &platform]).await, 0);
    let (code, alone) = caller.run(&["streams", "diff", "--dir", &platform]).await;
    assert_eq!((code, &alone["unknown_consumers"]), (1, &json!(["loyalty"])));
    let (_, found) = caller.run(&["doctor", "--dir", &platform, "--dir", &team]).await;
    assert_eq!(state(&found, "consumer loyalty"), "ok");
}

#[tokio::test]
async fn the_committed_users_are_what_the_catalogue_asks_for() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    assert_eq!(caller.code(&["nats", "permissions", "--check"]).await, 0);
    let (_, users) = caller.run(&["nats", "permissions"]).await;
    let committed = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats/users.json"));
    assert_eq!(users, serde_json::from_str::<Value>(&committed.unwrap()).unwrap());
}

/// A service of another repository, beside the shop: its users are the derived ones, its contracts and the whole graph hold.
#[tokio::test]
async fn the_example_fits_beside_the_shop() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let path = |part: &str| root.join(part).to_str().unwrap().to_owned();
    let (contracts, users) = (path("examples/loyalty/contracts"), path("examples/loyalty/nats/users.json"));
    let derive = ["nats", "permissions", "--catalogue", &contracts];
    let (_, derived) = caller.run(&derive).await;
    assert_eq!(derived, serde_json::from_slice::<Value>(&std::fs::read(&users).unwrap()).unwrap());
    let compare =
        |file: &str| [&derive[..], &["--check", file]].concat().into_iter().map(str::to_owned).collect::<Vec<_>>();
    for (file, code) in [(users.clone(), 0), (path("nats/users.json"), 1)] {
        let arguments = compare(&file);
        assert_eq!(caller.code(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).await, code, "{file}");
    }

    let events = path("events");
    let (code, gate) = caller.run(&["contracts", "check", "--dir", &contracts, "--dir", &events]).await;
    assert_eq!((code, &gate["ok"], &gate["services"]), (0, &json!(true), &json!(5)), "{gate}");
    let check = ["graph", "--check", "--catalogue", &contracts, "--catalogue", &events];
    let (code, graph) = caller.run(&check).await;
    assert_eq!((code, &graph["ok"], &graph["services"]), (0, &json!(true), &json!(5)), "{graph}");
}

/// What a team may do wrong beside the shop is found in the whole, by the rule that names it.
#[tokio::test]
async fn what_is_planted_beside_the_shop_is_found() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    let events = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events");
    let fact = |name: &str, part: &str| json!({ "type": format!("gifts.{name}.v1"), "revision": 1, "outcome": [part] });
    let on = |subscriber: &str, fact: &str| json!({ "subscriber": subscriber, "on": fact, "majors": [1], "emits": ["gifts.gift_packed"] });
    let entry =
        |facts: &[Value], reactions: &[Value]| json!({ "service": "gifts", "facts": facts, "reactions": reactions });
    let pack = on("pack-gift", "payments.payment_processed");
    let planted = [
        (
            "endless-cycle",
            entry(&[fact("gift_packed", "note")], &[pack.clone(), on("pack-another", "gifts.gift_packed")]),
        ),
        ("undo-missing", entry(&[fact("gift_packed", "effect")], std::slice::from_ref(&pack))),
        ("unheard-failure", entry(&[fact("gift_packed", "failure")], std::slice::from_ref(&pack))),
        ("unheard-fact", entry(&[fact("gift_packed", "entry")], &[pack])),
        ("unfed-subscriber", entry(&[fact("gift_packed", "end")], &[on("pack-gift", "gifts.gift_packed")])),
    ];
    for (rule, entry) in planted {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("gifts.json"), entry.to_string()).unwrap();
        let folder = folder.path().to_str().unwrap().to_owned();
        let check = ["graph", "--check", "--catalogue", &folder, "--catalogue", events.to_str().unwrap()];
        let (code, found) = caller.run(&check).await;
        let rules: Vec<&str> =
            found["findings"].as_array().unwrap().iter().map(|finding| finding["rule"].as_str().unwrap()).collect();
        // An event without a subscriber may be for other teams.
        let expected = i32::from(rule != "unheard-fact");
        assert_eq!((code, rules.contains(&rule)), (expected, true), "{rule}: {rules:?}");
    }
}

#[tokio::test]
async fn the_contracts_and_their_graph_are_sound_and_need_no_mesh() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    let (code, graph) = caller.run(&["graph", "--check"]).await;
    assert_eq!((code, &graph["ok"]), (0, &json!(true)));
    assert_eq!(graph["cycles"][0]["ended_by"][0]["at_most_per_key"], 1);
    let (code, drawn) = caller.run(&["graph"]).await;
    assert_eq!((code, drawn["facts"].as_array().unwrap().len()), (0, events::all().len()));
    assert_eq!(caller.code(&["graph", "--format", "mermaid"]).await, 0);
    let (code, gate) = caller.run(&["contracts", "check"]).await;
    assert_eq!((code, &gate["ok"]), (0, &json!(true)), "{gate}");
    assert_eq!(caller.code(&["contracts", "docs"]).await, 0);
    let (code, schema) = caller.run(&["contracts", "schemas", "payments.refund_issued"]).await;
    assert_eq!((code, &schema["title"]), (0, &json!("RefundIssued")));
    assert_eq!(caller.code(&["contracts", "schemas", "payments.nothing"]).await, 1);
    assert_eq!(caller.code(&["graph", "--catalogue", "/nonexistent"]).await, 2);
    assert_eq!(caller.code(&["contracts", "check", "--dir", "/nonexistent"]).await, 2);
    // Alone, the service hears facts that nobody declares.
    let alone = tempfile::tempdir().unwrap();
    std::fs::write(alone.path().join("orders.json"), include_str!("../../../events/catalogue/orders.json")).unwrap();
    let (code, found) = caller.run(&["graph", "--check", "--catalogue", alone.path().to_str().unwrap()]).await;
    let rules: Vec<&str> =
        found["findings"].as_array().unwrap().iter().map(|finding| finding["rule"].as_str().unwrap()).collect();
    assert_eq!((code, rules.contains(&"unknown-fact")), (1, true), "{rules:?}");
}
