//! Tests the observer's authentication, authorization and input validation.

use client::broker::{Broker, RequestError};
use client::target::{NatsTls, Target};
use project::permissions::OBSERVER;
use reqwest::Method;
use rig::observer::{Api, OPERATOR_TOKEN, TOKENS, VIEWER_TOKEN, reply};
use serde_json::json;
use uuid::Uuid;

use crate::MESHCTL;
use crate::fixtures::{Bare, CUSTOMER, Event, meshctl, project};

#[test]
fn listening_beyond_loopback_requires_authentication() {
    for (flags, named) in [
        (&["--listen", "0.0.0.0:0"][..], "no authentication is configured"),
        (&["--listen", "[::]:0"], "no authentication is configured"),
        (&["--listen", "0.0.0.0:0", "--viewer-tokens", ""], "--viewer-tokens: a token needs at least 16"),
        (&["--listen", "0.0.0.0:0", "--proxy-user-header", "X-User"], "--trusted-proxies"),
    ] {
        // No mesh is named, so a start that got past the check would end with another message.
        let mut command = std::process::Command::new(MESHCTL);
        let output = command.env_clear().args(["observer", "--database-url", ""]).args(flags).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && errors.contains(named), "{flags:?}: {errors}");
    }
}

#[tokio::test]
async fn the_observers_nats_user_is_optional_and_checked_if_present() {
    let project = project();
    let permissions =
        async |flags: &[&str], code| meshctl(project.meshctl("nats permissions").args(flags), &[code]).await;
    let without = permissions(&[], 0).await;
    let mut with = permissions(&["--observer"], 0).await;
    let (observer, others) = with["users"].as_array().unwrap().split_last().unwrap();
    assert_eq!((&observer["name"], &json!(others)), (&json!(OBSERVER), &without["users"]));
    let file = project.root.join("nats/users.json");
    for users in [&without, &with] {
        std::fs::write(&file, users.to_string()).unwrap();
        permissions(&["--check"], 0).await;
    }
    with["users"].as_array_mut().unwrap().last_mut().unwrap()["permissions"]["publish"]["allow"][0] = json!("evt.>");
    std::fs::write(&file, with.to_string()).unwrap();
    assert_eq!(permissions(&["--check"], 1).await["differing_users"], json!([OBSERVER]));
}

#[tokio::test]
async fn access_control_and_input_validation_cover_every_route() {
    let mesh = Bare::start().await;
    let mut personal_key = Event::created("kim@example.org", 0);
    personal_key.body["customer_id"] = json!("kim@example.org");
    let last = mesh.publish([Event::created("order-1", 0), personal_key]).await;

    let (process, api) = mesh.observe(&[]).await;
    assert_eq!(reply(api.http.get(format!("{}/api/v1/flows", api.url))).await.0, 200, "loopback needs no login");
    other_hosts_and_origins_are_refused(&api).await;
    process.term();
    assert!(process.wait_exit(rig::PATIENCE).await.unwrap().success());

    let (_process, api) = mesh.observe(&TOKENS).await;
    api.has_read(last).await;
    other_hosts_and_origins_are_refused(&api).await;
    every_documented_route_needs_a_token(&api).await;
    a_viewer_cannot_act_or_see_personal_fields(&api).await;
    bad_input_is_a_400_that_names_it(&api).await;
    its_nats_user_cannot_publish_or_change_anything(&mesh).await;
    assert_eq!(mesh.publish([Event::created("order-2", 0)]).await, last + 1, "nothing else was stored");
}

async fn other_hosts_and_origins_are_refused(api: &Api) {
    for (name, value) in [("host", "rebound.example.com"), ("origin", "https://example.com"), ("origin", "null")] {
        for (method, path) in
            [(Method::GET, "/"), (Method::GET, "/api/v1/flows"), (Method::POST, "/api/v1/dead/redrive")]
        {
            let (status, problem) = reply(api.request(method, path).header(name, value)).await;
            let detail = problem["detail"].as_str().unwrap().to_lowercase();
            assert!(status == 403 && detail.contains(name), "{path} with {name}: {problem}");
        }
    }
    let own = api.request(Method::GET, "/api/v1/flows").header("origin", &api.url).send().await.unwrap();
    let policy = own.headers()["content-security-policy"].to_str().unwrap();
    assert!(own.status() == 200 && policy.contains("script-src 'self';") && !policy.contains("unsafe"), "{policy}");
}

async fn every_documented_route_needs_a_token(api: &Api) {
    let document = api.get("openapi.json").await;
    let paths = document["paths"].as_object().unwrap();
    assert_eq!(paths.len(), 21);
    for (path, operations) in paths {
        let path = path.replace("{event}", "orders.order_created");
        let path = format!("/api/v1{}", path.replace("{id}", "order-1").replace("{service}", "orders"));
        let method = if operations["post"].is_null() { Method::GET } else { Method::POST };
        let anonymous = || api.http.request(method.clone(), format!("{}{path}", api.url));
        for request in [anonymous(), anonymous().bearer_auth("not-a-token-of-anybody"), anonymous().bearer_auth("")] {
            assert_eq!(reply(request).await.0, 401, "{path}");
        }
        let status = anonymous().basic_auth("kim", Some(OPERATOR_TOKEN)).send().await.unwrap().status().as_u16();
        assert!(![401, 403, 404, 405].contains(&status), "{path}: {status}");
    }
    for (path, status) in [("/", 401), ("/flows", 401), ("/livez", 200), ("/readyz", 200), ("/metrics", 200)] {
        assert_eq!(reply(api.http.get(format!("{}{path}", api.url))).await.0, status, "{path}");
    }
}

async fn a_viewer_cannot_act_or_see_personal_fields(api: &Api) {
    let order = json!({ "service": "payments", "token": Uuid::max(), "reason": "fixed" });
    let preview = json!({ "service": "payments", "action": "redrive", "ids": [1] });
    for (path, body) in [("dead/redrive", &order), ("dead/discard", &order), ("dead/preview", &preview)] {
        assert_eq!(api.viewer().post(path, body).await.0, 403, "{path}");
        assert_eq!(api.post(path, body).await.0, 503, "an operator gets as far as the service, which is down");
    }
    let browser = api.http.post(format!("{}/api/v1/dead/redrive", api.url)).basic_auth("operator", Some(VIEWER_TOKEN));
    assert_eq!(reply(browser.json(&order)).await.0, 403);
    let by_key = envelope::ids::flow("kim@example.org");
    for (path, personal) in [
        ("flows/order-1".to_owned(), CUSTOMER),
        (format!("flows/{by_key}"), "kim@example.org"),
        (format!("lookup?q={by_key}"), "kim@example.org"),
        ("flows".to_owned(), "kim@example.org"),
    ] {
        assert!(api.get(&path).await.to_string().contains(personal), "{path}");
        let seen = api.viewer().get(&path).await.to_string();
        assert!(!seen.contains(personal) && seen.contains("[masked]"), "{path}: {seen}");
    }
}

async fn bad_input_is_a_400_that_names_it(api: &Api) {
    for (path, parameter) in [
        ("flows?state=late,sleepy", "state"),
        ("flows?cause=gremlins", "cause"),
        ("flows?cursor=abc", "cursor"),
        ("flows?since=yesterday", "since"),
        ("flows?limit=0", "limit"),
        ("flows?limit=201", "limit"),
        ("flows?sate=late", "sate"),
        ("lookup?q=+", "q"),
        ("dead?cursor=7", "cursor"),
        ("dead?service=orders.dead.discard", "service"),
        ("dead/a%20b/1", "service"),
        ("dead/orders/one", "id"),
    ] {
        let (status, problem) = reply(api.request(Method::GET, &format!("/api/v1/{path}"))).await;
        assert_eq!((status, &problem["parameter"]), (400, &json!(parameter)), "{path}: {problem}");
    }
    for (body, field) in [
        (json!({ "service": "payments", "token": 7, "reason": "fixed" }), "token"),
        (json!({ "service": "payments", "token": Uuid::max(), "reason": " " }), "reason"),
        (json!({ "service": "payments", "token": Uuid::max(), "reason": "é".repeat(501) }), "reason"),
    ] {
        let (status, problem) = api.post("dead/redrive", &body).await;
        assert_eq!((status, &problem["parameter"]), (400, &json!(field)), "{problem}");
    }
    for odd in ["flows?since=4294967295d&kind=&state=", "flows?kind=%00'&until=9999-12-31T00:00:00Z", "lookup?q=%00"] {
        api.get(odd).await;
    }
    assert_eq!(reply(api.request(Method::GET, "/api/v1/flows/no-such-order")).await.0, 404);
}

async fn its_nats_user_cannot_publish_or_change_anything(mesh: &Bare) {
    let credentials = Some(mesh.nats.creds_file(OBSERVER).unwrap().to_owned());
    let target =
        Target { nats_url: mesh.nats.url(), credentials, tls: NatsTls::default(), dev: None, origin: String::new() };
    let broker = Broker::connect(&target, OBSERVER).await.unwrap();
    let event = Event::created("forged", 0);
    let (subject, headers) = event.message();
    let published = broker.request_with_headers(&subject, headers, event.body.to_string().into_bytes()).await;
    assert!(matches!(published, Err(RequestError::Refused(_))), "{published:?}");
    for subject in [
        "$JS.API.STREAM.UPDATE.EVT",
        "$JS.API.STREAM.MSG.DELETE.EVT",
        "$JS.API.CONSUMER.DELETE.EVT.payments",
        "$JS.API.CONSUMER.CREATE.EVT.payments",
        "$JS.ACK.EVT.payments.1.1.1.1.0",
        "mesh.ctl._declarations.shop.record",
        "mesh.ctl.orders.outbox.retry",
        "mesh.ops.orders",
    ] {
        let answer = broker.request(subject, b"{}".to_vec()).await;
        assert!(matches!(answer, Err(RequestError::Refused(_))), "{subject}: {answer:?}");
    }
}
