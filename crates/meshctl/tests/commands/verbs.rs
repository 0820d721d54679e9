//! Tests the exit codes and findings of subcommands against a NATS server without real services.

mod caller;

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use async_nats::jetstream;
use caller::{Caller, answer_as, declared_users_only, restricted_server};
use sagamesh_testkit::{Nats, NatsOptions};
use serde_json::{Value, json};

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
        ("space of EVT", "ok"),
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
async fn doctor_forecasts_when_the_stream_is_full() {
    let nats = Nats::start(NatsOptions::new().default_sync()).await.unwrap();
    let caller = Caller { url: nats.url(), creds: None };
    assert_eq!(caller.code(&["streams", "apply"]).await, 0);
    let jetstream = jetstream::new(nats.admin().await.unwrap());
    for _ in 0..10 {
        jetstream.publish("evt.a.b.v1.0", vec![0; 1_000].into()).await.unwrap().await.unwrap();
    }
    let info = jetstream.get_stream("EVT").await.unwrap().cached_info().clone();
    // A new stream's contents count as those of one hour.
    let hour = i64::try_from(info.state.bytes).unwrap();
    for (max_bytes, expected, detail) in [
        (100 * hour, "ok", "too new for a forecast"),
        (25 * hour / 2, "warning", "it is full in 11 hours"),
        (hour + 500, "failed", "it is full, so"),
    ] {
        jetstream.update_stream(jetstream::stream::Config { max_bytes, ..info.config.clone() }).await.unwrap();
        let (_, findings) = caller.run(&["doctor"]).await;
        assert_eq!(state(&findings, "space of EVT"), expected, "{findings:#}");
        assert!(findings.to_string().contains(detail), "{findings:#}");
    }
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
    assert_eq!(caller.code(&["nonsense"]).await, 2);
}

#[tokio::test]
async fn flags_take_precedence_over_environment_variables() {
    let nats = restricted_server().await;
    let caller = Caller::of(&nats);
    let url = nats.url();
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

/// Mocks an `orders` without dead letters, which replies to discovery on the subject `who`.
async fn answer_as_orders(nats: &Nats, who: &'static str) {
    answer_as(nats, "orders", who, "dead.list", Ok(json!({ "service": "orders", "letters": [], "next_cursor": null })))
        .await;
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
    let contracts = path("examples/loyalty/contracts");
    let users = path("examples/loyalty/nats/users.json");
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
    let (code, gate) = caller.run(&["check", "--dir", &contracts, "--dir", &events]).await;
    assert_eq!((code, &gate["ok"], &gate["contracts"]["services"]), (0, &json!(true), &json!(5)), "{gate}");
}

/// Each mistake that a team can make is found in the combined graph, by the matching rule.
#[tokio::test]
async fn the_graph_shows_each_planted_mistake() {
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
        let (_, graph) = caller.run(&["graph", "--catalogue", &folder, "--catalogue", events.to_str().unwrap()]).await;
        let found = graph["findings"].as_array().unwrap().iter().find(|finding| finding["rule"] == rule);
        // An event without a subscriber may be for other teams.
        let expected = if rule == "unheard-fact" { "warning" } else { "error" };
        assert_eq!(found.map(|finding| &finding["severity"]), Some(&json!(expected)), "{rule}: {graph}");
    }
}

#[tokio::test]
async fn the_contracts_and_their_graph_are_sound_and_need_no_mesh() {
    let caller = Caller { url: "nats://127.0.0.1:1".to_owned(), creds: None };
    let (_, graph) = Caller::without_mesh(&["graph"]).await;
    assert_eq!(graph["cycles"][0]["ended_by"][0]["at_most_per_key"], 1);
    let (code, drawn) = caller.run(&["graph"]).await;
    assert_eq!((code, drawn["facts"].as_array().unwrap().len()), (0, events::all().len()));
    assert_eq!(caller.code(&["graph", "--format", "mermaid"]).await, 0);
    let (code, gate) = Caller::without_mesh(&["check", "--only", "contracts"]).await;
    assert_eq!((code, &gate["ok"]), (0, &json!(true)), "{gate}");
    assert_eq!(caller.code(&["contracts", "docs"]).await, 0);
    let (code, schema) = caller.run(&["contracts", "schemas", "payments.refund_issued"]).await;
    assert_eq!((code, &schema["title"]), (0, &json!("RefundIssued")));
    assert_eq!(caller.code(&["contracts", "schemas", "payments.nothing"]).await, 1);
    assert_eq!(caller.code(&["graph", "--catalogue", "/nonexistent"]).await, 2);
    assert_eq!(caller.code(&["check", "--dir", "/nonexistent"]).await, 2);
    // Without the other catalogues, the service consumes undeclared events.
    let alone = tempfile::tempdir().unwrap();
    std::fs::write(alone.path().join("orders.json"), include_str!("../../../../events/catalogue/orders.json")).unwrap();
    let (_, found) = caller.run(&["graph", "--catalogue", alone.path().to_str().unwrap()]).await;
    let rules: Vec<&str> =
        found["findings"].as_array().unwrap().iter().map(|finding| finding["rule"].as_str().unwrap()).collect();
    assert!(rules.contains(&"unknown-fact"), "{rules:?}");
}
