//! Tests the exit codes and findings of subcommands against a NATS server without real services.

mod dead_letters;
mod subscribers;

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

/// The NATS address and credentials that subcommands run with.
struct Caller {
    url: String,
    creds: Option<String>,
}

impl Caller {
    fn of(nats: &Nats) -> Self {
        let creds = nats.creds_file(OPERATOR).unwrap().to_str().unwrap().to_owned();
        Self { url: nats.url(), creds: Some(creds) }
    }

    /// A `meshctl` command that selects the mesh by these environment variables only.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.args(arguments).stdin(Stdio::null()).env("MESH_NATS_URL", &self.url);
        command.env_remove("MESH_STATE_DIR").env_remove("MESH_NATS_CREDS");
        if let Some(creds) = &self.creds {
            command.env("MESH_NATS_CREDS", creds);
        }
        command
    }

    /// Runs a subcommand with `--json`. Returns its exit code and its output, if any.
    async fn run(&self, arguments: &[&str]) -> (i32, Value) {
        let output = self.command(arguments).arg("--json").output().await.unwrap();
        (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Runs a subcommand. Returns its exit code and standard error.
    async fn stderr_of(&self, arguments: &[&str]) -> (i32, String) {
        let output = self.command(arguments).output().await.unwrap();
        (output.status.code().unwrap(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    async fn code(&self, arguments: &[&str]) -> i32 {
        self.run(arguments).await.0
    }
}

/// Options for a server that admits only the declared users.
fn declared_users_only() -> NatsOptions {
    let nats = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats");
    NatsOptions::new().users(nats_users(&Declaration::load(&nats).unwrap().users))
}

async fn restricted_server() -> Nats {
    Nats::start(declared_users_only()).await.unwrap()
}

/// The state of a check by name.
fn state<'a>(findings: &'a Value, name: &str) -> &'a str {
    let checks = findings["checks"].as_array().unwrap();
    checks.iter().find(|check| check["name"] == name).map_or("absent", |check| check["state"].as_str().unwrap())
}

#[tokio::test]
async fn plan_apply_and_diff_exit_with_the_documented_codes() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "plan"]).await, 0);
    assert_eq!(caller.code(&["streams", "diff"]).await, 1);
    assert_eq!(caller.code(&["flows", "show", "0198c2f0-0000-7000-8000-000000000001"]).await, 1, "there is no stream");
    let (code, applied) = caller.run(&["streams", "apply"]).await;
    assert_eq!((code, &applied["applied"]), (0, &json!(true)));
    assert_eq!(caller.code(&["streams", "diff"]).await, 0);
    assert_eq!(
        caller.code(&["flows", "show", "0198c2f0-0000-7000-8000-000000000001"]).await,
        1,
        "the flow has no events"
    );
}

#[tokio::test]
async fn doctor_distinguishes_missing_assets_from_missing_services() {
    let nats = restricted_server().await;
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
    let (code, no_services) = caller.run(&["doctor", "--monitor-url", &nats.monitor_url()]).await;
    assert_eq!((code, &no_services["healthy"]), (1, &json!(false)));
    for (check, expected) in [
        ("disk sync", "ok"),
        ("stream EVT", "ok"),
        ("consumer payments", "ok"),
        ("delivery to payments", "failed"),
        ("service payments", "failed"),
    ] {
        assert_eq!(state(&no_services, check), expected, "{check}");
    }
}

/// `meshctl flows tail | head -1` exits when `head` does, without waiting for the next event.
#[tokio::test]
async fn tail_exits_when_its_output_is_closed() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let mut tail = caller.command(&["flows", "tail"]);
    let mut tail = tail.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    drop(tail.stdout.take());
    let ended = tokio::time::timeout(Duration::from_secs(60), tail.wait()).await;
    assert_eq!(ended.unwrap().unwrap().code(), Some(0));
}

/// Stores a message that is not a valid event. `flows tail` reports it by its subject.
async fn store(nats: &Nats, subject: &str) {
    let stream = jetstream::new(nats.admin().await.unwrap());
    stream.publish(subject.to_owned(), "not an event".into()).await.unwrap().await.unwrap();
}

/// The next line that contains `what`. `None` when the process has exited.
async fn named(stderr: &mut Lines<BufReader<ChildStderr>>, what: &str) -> Option<String> {
    while let Some(line) = stderr.next_line().await.unwrap() {
        if line.contains(what) {
            return Some(line);
        }
    }
    None
}

/// How long to wait for a message that is stored after an outage to be reported.
const REPORTED_WITHIN: Duration = Duration::from_secs(90);

/// A tail that hangs after an outage looks like a quiet stream, so the failure would go unnoticed.
#[tokio::test]
async fn tail_resumes_after_an_outage() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    store(&nats, "evt.before.it.v1.0").await;
    let mut tail = caller.command(&["flows", "tail", "--all"]);
    let mut tail = tail.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut stderr = BufReader::new(tail.stderr.take().unwrap()).lines();
    assert!(timeout(REPORTED_WITHIN, named(&mut stderr, "evt.before.it.v1.0")).await.unwrap().is_some());
    nats.kill9().await;
    assert!(timeout(REPORTED_WITHIN, named(&mut stderr, "the connection to NATS is lost")).await.unwrap().is_some());
    nats.restart().await.unwrap();
    store(&nats, "evt.after.it.v1.0").await;
    let reported = timeout(REPORTED_WITHIN, named(&mut stderr, "evt.after.it.v1.0")).await;
    assert!(reported.is_ok(), "tail hangs silently");
    assert!(reported.unwrap().is_some(), "tail has exited");
}

/// The consumer is lost with the server. It had delivered nothing, so its replacement has no delivery to resume after.
#[tokio::test]
async fn tail_prints_no_older_events_after_an_outage() {
    const FLOW: &str = "0198c2f0-0000-7000-8000-000000000001";
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let bucket = envelope::bucket(FLOW);
    store(&nats, &format!("evt.before.it.v1.{bucket}")).await;
    // The stream's last message does not match the filter of `--flow`.
    store(&nats, &format!("evt.before.it.v1.{}", (bucket + 1) % envelope::BUCKETS)).await;
    let commands: [&[&str]; 2] = [&["flows", "tail"], &["flows", "tail", "--flow", FLOW]];
    let tails = commands.map(|action| {
        caller.command(action).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    });
    let admin = nats.admin().await.unwrap();
    let both_wait = wait::until("two readers that wait", REPORTED_WITHIN, || async {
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
        let mut stderr = BufReader::new(tail.stderr.take().unwrap()).lines();
        let reported = timeout(REPORTED_WITHIN, named(&mut stderr, "evt.")).await;
        assert!(reported.is_ok(), "tail hangs silently");
        let line = reported.unwrap().unwrap_or_default();
        assert!(line.contains("evt.after.it"), "{line}");
    }
}

/// Changes a consumer's configuration outside `streams apply`.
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
async fn doctor_names_each_finding_and_its_remedy() {
    let nats = restricted_server().await;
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

/// Two of three servers keep working, so only `doctor` reveals that no further server may fail.
#[tokio::test]
async fn doctor_names_the_server_whose_stream_replica_lags() {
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
    let stopped = cluster.node(2).monitor("/varz").await.unwrap()["server_name"].as_str().unwrap().to_owned();
    cluster.node(2).kill9().await;
    until_seen("warning", &stopped).await;
}

#[tokio::test]
async fn doctor_detects_a_server_without_permissions() {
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
async fn an_unreachable_mesh_exits_with_3_and_a_usage_error_with_2() {
    let nats = restricted_server().await;
    let stranger = Caller { url: nats.url(), creds: None };
    assert_eq!(stranger.code(&["streams", "diff"]).await, 3);
    let unreachable = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    assert_eq!(unreachable.code(&["outbox", "status"]).await, 3);
    assert_eq!(unreachable.code(&["doctor"]).await, 1, "a mesh that does not answer is a finding");
    let bad_creds = Caller { url: nats.url(), creds: Some("/dev/null".to_owned()) };
    assert_eq!(bad_creds.code(&["streams", "diff"]).await, 2);
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["outbox", "status", "orders"]).await, 3, "no service runs");
    assert_eq!(caller.code(&["streams", "diff", "--dir", "/nonexistent"]).await, 2);
    assert_eq!(caller.code(&["order"]).await, 2, "the address of orders is not known");
    assert_eq!(caller.code(&["nonsense"]).await, 2);
}

#[tokio::test]
async fn flags_take_precedence_over_environment_variables() {
    let nats = restricted_server().await;
    let (caller, url) = (Caller::of(&nats), nats.url());
    let url = url.as_str();
    let cases: [(&[&str], i32); 4] = [
        // With both variables set, `MESH_STATE_DIR` wins, and no such run exists.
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
async fn an_http_failure_names_the_service_and_the_cause() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    let (code, stderr) = caller.stderr_of(&["order", "--orders-url", "http://127.0.0.1:1"]).await;
    assert!(code == 3 && stderr.contains("orders does not answer") && stderr.contains("refused"), "{code}: {stderr}");
}

/// Mocks a service that replies to discovery on the subject `who`, and on its endpoint `action` with `answer`.
async fn answer_as(nats: &Nats, service: &str, who: &'static str, action: &str, answer: Result<Value, &str>) {
    let client = nats.connect(service).await.unwrap();
    let subject = format!("mesh.ctl.{service}.{action}");
    let mut infos = client.subscribe(who).await.unwrap();
    let mut questions = client.subscribe(subject.clone()).await.unwrap();
    // Any reply, even "no responders", proves that the server has registered both subscriptions.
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

/// Mocks an `orders` without dead letters, which replies to discovery on the subject `who`.
async fn answer_as_orders(nats: &Nats, who: &'static str) {
    answer_as(nats, "orders", who, "dead.list", Ok(json!({ "letters": [], "next_cursor": null }))).await;
}

/// A service that is down or not installed does not hide the results of the others.
#[tokio::test]
async fn a_partial_result_is_printed_and_exits_with_3() {
    let nats = restricted_server().await;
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
    let (_, stderr) = caller.stderr_of(&["dead", "list"]).await;
    assert!(stderr.contains("no answer from inventory, notifications, payments"), "{stderr}");
    assert_eq!(caller.run(&["dead", "list", "--service", "orders"]).await, (0, nothing(&[])));
}

/// Each service reports separately which events the stream has lost.
#[tokio::test]
async fn one_services_error_does_not_hide_the_other_results() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    let compared = json!({
        "service": "orders", "state": "done", "cause": "reconnect", "checked": 200, "lost": 3, "republished": 3, "error": null,
        "verified_seconds_ago": 15.0,
    });
    answer_as(&nats, "orders", "$SRV.INFO", "reconcile", Ok(compared.clone())).await;
    answer_as(&nats, "payments", "$SRV.INFO", "reconcile", Err("the database does not answer")).await;
    for action in [&["reconcile", "--last"][..], &["reconcile"]] {
        assert_eq!(caller.run(action).await, (1, json!([compared])), "{action:?}");
        let (_, stderr) = caller.stderr_of(action).await;
        assert!(stderr.contains("payments returned an error: the database does not answer"), "{stderr}");
    }
}

/// A service that has lost its database does not hold up the operation in other services.
#[tokio::test]
async fn an_operation_runs_where_it_can_and_shows_how_to_retry_the_rest() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    for (noun, action) in [("dead", "redrive"), ("outbox", "retry")] {
        let preview = json!({
            "service": "orders", "action": action, "token": Uuid::from_u128(1), "eligible": 2, "included": 0, "discarded": 0,
            "already_settled": 0, "too_old": 0, "unknown_subscribers": {}, "blocked": 0, "more": false,
        });
        let done = json!({
            "service": "orders", "operation_id": Uuid::from_u128(2), "action": action, "state": "finished", "stop_reason": null,
            "reason": "mended", "requested_by": "kim", "requested_at": "2026-01-31T09:30:00Z", "total": 2,
            "outcomes": { "settled": 2 }, "troubles": [],
        });
        let asked = format!("{noun}.preview");
        answer_as(&nats, "orders", "$SRV.INFO", &asked, Ok(preview.clone())).await;
        answer_as(&nats, "orders", "$SRV.INFO", &format!("{noun}.{action}"), Ok(done.clone())).await;
        answer_as(&nats, "payments", "$SRV.INFO", &asked, Err("the database does not answer")).await;

        assert_eq!(caller.run(&[noun, action, "--all", "--dry-run"]).await, (1, json!([preview])), "{noun}");
        assert_eq!(caller.run(&[noun, action, "--all", "--yes"]).await, (1, json!([done])), "{noun}");
        let (_, stderr) = caller.stderr_of(&[noun, action, "--all", "--yes"]).await;
        assert!(stderr.contains("payments returned an error: the database does not answer"), "{stderr}");
        assert!(stderr.contains("`--service payments`"), "{stderr}");
        let (code, stderr) = caller.stderr_of(&[noun, action, "--service", "payments", "--yes"]).await;
        assert!(code == 1 && stderr.contains("cannot get a preview from payments"), "{code}: {stderr}");
    }
}

/// A busy service may miss the discovery broadcast, and reply only when queried by name.
#[tokio::test]
async fn a_service_is_queried_by_name_before_it_is_reported_missing() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    answer_as_orders(&nats, "$SRV.INFO.orders").await;
    let (_, listed) = caller.run(&["dead", "list"]).await;
    assert_eq!(listed["silent"], json!(["inventory", "notifications", "payments"]), "{listed}");
}

/// Services reply over core NATS. The list of expected services is then unknown, and the command reports that.
#[tokio::test]
async fn services_are_queried_while_jetstream_is_unavailable() {
    let nats = Nats::start(declared_users_only().setting("jetstream", json!(false))).await.unwrap();
    let caller = Caller::of(&nats);
    answer_as_orders(&nats, "$SRV.INFO").await;
    let (code, listed) = caller.run(&["dead", "list"]).await;
    assert_eq!((code, &listed["letters"], &listed["jetstream_away"]), (3, &json!([]), &json!(true)), "{listed}");
    let (_, stderr) = caller.stderr_of(&["dead", "list"]).await;
    assert!(stderr.contains("JetStream is unavailable"), "{stderr}");

    let (code, found) = caller.run(&["doctor"]).await;
    assert_eq!(code, 1);
    for (check, expected) in
        [("JetStream", "failed"), ("permissions", "ok"), ("stream EVT", "absent"), ("service payments", "failed")]
    {
        assert_eq!(state(&found, check), expected, "{check}");
    }
}

/// A team's declarations, from its own repository, are applied together with the platform's.
#[tokio::test]
async fn a_teams_folder_is_applied_with_the_platforms() {
    let nats = restricted_server().await;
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
async fn users_json_matches_the_catalogue() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    assert_eq!(caller.code(&["nats", "permissions", "--check"]).await, 0);
    let (_, users) = caller.run(&["nats", "permissions"]).await;
    let committed = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats/users.json"));
    assert_eq!(users, serde_json::from_str::<Value>(&committed.unwrap()).unwrap());
}

/// For a service from another repository, the users match the derived ones, and the contracts and combined graph pass.
#[tokio::test]
async fn the_loyalty_example_is_compatible_with_the_shop() {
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

/// Each mistake that a team can make is found in the combined graph, by the matching rule.
#[tokio::test]
async fn graph_check_finds_each_planted_mistake() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    let events = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events");
    let event =
        |name: &str, part: &str| json!({ "type": format!("gifts.{name}.v1"), "revision": 1, "outcome": [part] });
    let on = |subscriber: &str, event: &str| json!({ "subscriber": subscriber, "on": event, "majors": [1], "emits": ["gifts.gift_packed"] });
    let entry = |all_events: &[Value], reactions: &[Value]| json!({ "service": "gifts", "facts": all_events, "reactions": reactions });
    let pack = on("pack-gift", "payments.payment_processed");
    let planted = [
        (
            "endless-cycle",
            entry(&[event("gift_packed", "note")], &[pack.clone(), on("pack-another", "gifts.gift_packed")]),
        ),
        ("undo-missing", entry(&[event("gift_packed", "effect")], std::slice::from_ref(&pack))),
        ("unheard-failure", entry(&[event("gift_packed", "failure")], std::slice::from_ref(&pack))),
        ("unheard-fact", entry(&[event("gift_packed", "entry")], &[pack])),
        ("unfed-subscriber", entry(&[event("gift_packed", "end")], &[on("pack-gift", "gifts.gift_packed")])),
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
    // Without the other catalogues, the service consumes undeclared events.
    let alone = tempfile::tempdir().unwrap();
    std::fs::write(alone.path().join("orders.json"), include_str!("../../../../events/catalogue/orders.json")).unwrap();
    let (code, found) = caller.run(&["graph", "--check", "--catalogue", alone.path().to_str().unwrap()]).await;
    let rules: Vec<&str> =
        found["findings"].as_array().unwrap().iter().map(|finding| finding["rule"].as_str().unwrap()).collect();
    assert_eq!((code, rules.contains(&"unknown-fact")), (1, true), "{rules:?}");
}
