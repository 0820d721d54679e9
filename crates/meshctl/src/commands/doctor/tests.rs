//! Tests the findings of `meshctl doctor`.

use client::broker::RequestError;
use client::jetstream::{ConsumerInfo, StreamInfo};
use deploy::{Action, AssetKind, AssetPlan, Plan};
use serde_json::json;

use super::checks::{self, Status};
use super::*;
use crate::commands::outbox::Outbox;

fn status(ready: bool, checks: &serde_json::Value) -> Status {
    serde_json::from_value(json!({ "service": "orders", "ready": ready, "checks": checks })).unwrap()
}

fn outbox(pending: u64, oldest: f64, failed: u64) -> Outbox {
    let outbox = json!({ "service": "orders", "pending": pending, "oldest_pending_seconds": oldest, "failed": failed });
    serde_json::from_value(outbox).unwrap()
}

#[test]
fn a_server_before_2_14_6_is_too_old() {
    for (version, state) in [
        ("2.14.5", State::Failed),
        ("2.14.6", State::Ok),
        ("2.15.1", State::Ok),
        ("3.0.0", State::Ok),
        ("2.15.0-dev", State::Ok),
        ("2.12.6", State::Failed),
        ("2.9.25", State::Failed),
        ("", State::Failed),
    ] {
        assert_eq!(checks::version(version).state, state, "{version}");
        assert_eq!(checks::version(version).detail.contains("2.15 is recommended"), version == "2.14.6", "{version}");
    }
}

#[test]
fn acknowledging_before_fsync_is_a_warning() {
    assert_eq!(checks::sync(&json!({ "jetstream": { "config": { "sync_always": true } } })).state, State::Ok);
    let lazy = checks::sync(&json!({ "jetstream": { "config": { "sync_interval": 120_000_000_000_u64 } } }));
    assert_eq!(lazy.state, State::Warning);
    assert!(lazy.remedy.unwrap().contains("sync_interval: always"));
}

#[test]
fn disabled_jetstream_is_distinguished_from_unavailable() {
    let api = |code| RequestError::Api { code, description: "in its words".to_owned() };
    let subject = "$JS.API.STREAM.INFO.EVT".to_owned();
    let late = RequestError::NoAnswer { subject: subject.clone(), why: "timed out".to_owned() };
    for (error, finding) in [
        (RequestError::NobodyListens(subject), Some(Finding::JetstreamOff)),
        (api(10_039), Some(Finding::JetstreamOff)),
        (api(10_008), Some(Finding::JetstreamAway)),
        (late, Some(Finding::JetstreamAway)),
        // JetStream is available: the stream is missing, or the operator lacks access.
        (api(10_059), None),
        (RequestError::Refused("Permissions Violation".to_owned()), None),
    ] {
        let check = checks::jetstream(&error);
        assert_eq!(check.and_then(|check| check.finding), finding, "{error}");
    }
}

#[test]
fn a_lagging_stream_replica_is_named_with_its_lag() {
    let judge = |copies: &[serde_json::Value]| {
        let info = serde_json::from_value(json!({ "cluster": { "leader": "a", "replicas": copies } })).unwrap();
        let check = checks::copies("EVT", &info)?;
        Some((check.state, check.detail))
    };
    assert_eq!(judge(&[]), None, "one server has one copy");
    assert_eq!(checks::copies("EVT", &StreamInfo::default()), None);
    // Operations in flight are not lag, and only an offline replica is reported as offline.
    let healthy = json!({ "name": "b", "current": true, "lag": 3 });
    assert_eq!(judge(&[healthy.clone(), healthy.clone()]), Some((State::Ok, "all 3 agree".to_owned())));
    for (bad, detail) in [
        (json!({ "name": "c", "current": false, "lag": 812 }), "c is 812 operations behind"),
        (json!({ "name": "c", "current": false }), "c is not responding"),
        (json!({ "name": "c", "current": false, "offline": true, "lag": 812 }), "c is offline, 812 operations behind"),
        (json!({ "name": "c", "current": true, "offline": true }), "c is offline, 0 operations behind"),
    ] {
        assert_eq!(judge(&[healthy.clone(), bad]), Some((State::Warning, detail.to_owned())));
    }
}

#[test]
fn each_asset_is_reported_with_its_kind_and_state() {
    let asset = |kind, action| AssetPlan { kind, name: "x".to_owned(), action, changes: Vec::new() };
    let assets = vec![
        asset(AssetKind::Stream, Action::None),
        asset(AssetKind::Bucket, Action::Create),
        asset(AssetKind::Consumer, Action::Update),
    ];
    let found = checks::declared(&Plan { assets, unknown_consumers: vec!["reports".to_owned()] });
    let found: Vec<_> = found.iter().map(|check| (check.name.as_str(), check.state)).collect();
    let expected = [
        ("stream x", State::Ok),
        ("bucket x", State::Failed),
        ("consumer x", State::Failed),
        ("consumer reports", State::Warning),
    ];
    assert_eq!(found, expected);
}

/// The verdict on samples of a consumer's pending messages, pending acks and waiting pull requests.
fn pulling(samples: &[[u64; 3]]) -> State {
    let info = |&[num_pending, num_ack_pending, num_waiting]: &[u64; 3]| ConsumerInfo {
        num_pending,
        num_ack_pending,
        num_waiting,
        ..ConsumerInfo::default()
    };
    checks::pulling("orders", &Vec::from_iter(samples.iter().map(info)), Some(256)).state
}

#[test]
fn a_consumer_without_pull_requests_fails_the_check() {
    let idle = [0, 0, 1];
    let deserted = [7, 0, 0];
    let busy = [9, 0, 0];
    assert_eq!(pulling(&[idle]), State::Ok);
    assert_eq!(pulling(&[deserted, deserted]), State::Failed);
    assert_eq!(pulling(&[busy, deserted]), State::Ok);
    assert_eq!(pulling(&[]), State::Skipped);
}

#[test]
fn a_consumer_that_stays_at_max_ack_pending_fails_the_check() {
    let full = [7, 256, 1];
    assert_eq!(pulling(&[full, full]), State::Failed);
    assert_eq!(pulling(&[full, [7, 200, 1]]), State::Ok);
}

#[test]
fn service_health_follows_its_replicas() {
    let healthy = status(true, &json!([{ "name": "database", "ok": true }]));
    let shaky = status(true, &json!([{ "name": "broker", "ok": false, "detail": "no answer" }]));
    let down = status(false, &json!([{ "name": "database", "ok": false, "detail": "refused" }]));
    let of = |answers: &[&Status]| {
        let answers: Vec<Status> = answers.iter().map(|answer| (*answer).clone()).collect();
        let check = checks::replicas("orders", &answers);
        (check.state, check.detail)
    };
    assert_eq!(of(&[&healthy, &healthy]), (State::Ok, "2 of 2 replicas are ready".into()));
    assert_eq!(of(&[&healthy, &shaky]).0, State::Warning);
    assert_eq!(of(&[&healthy, &down]), (State::Failed, "1 of 2 replicas are ready; database: refused".into()));
    assert_eq!(of(&[]), (State::Failed, "no replica answers".into()));
}

#[test]
fn an_outbox_with_stale_or_failed_events_fails_the_check() {
    assert_eq!(checks::outbox(&outbox(0, 0.0, 0)).state, State::Ok);
    assert_eq!(checks::outbox(&outbox(900, 2.0, 0)).state, State::Ok);
    assert_eq!(checks::outbox(&outbox(1, 31.0, 0)).state, State::Failed);
    assert_eq!(checks::outbox(&outbox(0, 0.0, 1)).state, State::Failed);
}

#[test]
fn a_route_passes_only_if_the_probe_event_arrives() {
    let came = checks::route("orders", Ok(std::time::Duration::from_millis(7)));
    assert_eq!((came.state, came.detail.as_str()), (State::Ok, "an event went from the outbox to a reader in 7 ms"));
    let lost = checks::route("orders", Err("not in the stream".to_owned()));
    assert_eq!((lost.state, lost.finding), (State::Failed, Some(Finding::RouteBroken)));
}

#[test]
fn findings_name_the_remedy() {
    let checks = vec![
        Check::ok("broker", "connected to nats://nats:4222"),
        Check::failed(Finding::AssetMissing, "stream EVT", "missing", "run `meshctl streams apply`"),
    ];
    let findings = Findings { healthy: false, checks };
    let expected = "\
ok       broker: connected to nats://nats:4222
FAILED   stream EVT: missing
         remedy: run `meshctl streams apply`
1 check failed";
    assert_eq!(findings.to_string(), expected);
}

#[test]
fn a_paused_consumer_is_a_warning() {
    use deploy::Verdict;
    use deploy::plan::FieldChange;

    let live = json!("2200-01-01T00:00:00Z");
    let verdict = Verdict::Note { text: "nothing is delivered".to_owned() };
    let changes = vec![FieldChange { field: "pause_until".to_owned(), live, declared: json!(null), verdict }];
    let asset = AssetPlan { kind: AssetKind::Consumer, name: "payments".to_owned(), action: Action::None, changes };
    let found = checks::declared(&Plan { assets: vec![asset], unknown_consumers: Vec::new() });
    assert_eq!((found[0].state, found[0].detail.as_str()), (State::Warning, "pause_until: nothing is delivered"));
}
