//! Tests the observer behind a reverse proxy: on another port, and under a path prefix.

use reqwest::Method;
use rig::observer::{Api, TOKENS, reply};
use serde_json::json;

use crate::MESHCTL;
use crate::fixtures::{Bare, Event};

const PREFIX: &str = "/tools/observer";

#[test]
fn an_invalid_prefix_or_host_or_a_public_host_without_a_login_is_refused_with_the_name_of_its_flag() {
    let prefixes = ["//example.org", "/a//b", "/a/../b", "/a b", "/a?b", "https://example.org/a", "/\\a"];
    let hosts = ["example.org:port", "example.org:70000", "https://example.org", "example.org/a", "example.org"];
    let prefixes = prefixes.into_iter().map(|value| ("--path-prefix", value));
    for (flag, value) in prefixes.chain(hosts.map(|value| ("--allowed-hosts", value))) {
        let mut command = std::process::Command::new(MESHCTL);
        let output = command.env_clear().args(["observer", "--database-url", "", flag, value]).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && errors.contains(flag), "{value}: {errors}");
    }
}

#[tokio::test]
async fn the_observer_works_on_a_listed_port_and_under_a_prefix() {
    let mesh = Bare::start().await;
    let event = Event::created("order-1", 600);
    let last = mesh.publish([event.clone()]).await;
    let flags = [
        "--path-prefix",
        "/tools/observer/",
        "--allowed-hosts",
        "Flows.example.org:8443,[fd00::1]:8443,plain.example.org",
    ];
    let (_process, direct) = mesh.observe(&[flags, TOKENS].concat()).await;
    let api = Api::new(&format!("{}{PREFIX}", direct.url));
    api.has_read(last).await;
    only_listed_origins_may_post(&api).await;

    // A proxy may pass the prefix on or strip it. Links have it either way.
    let flow = format!("/flows/{}", event.metadata.correlation_id);
    for (api, path) in [&api, &direct].into_iter().flat_map(|api| {
        ["", "/", "?a=b", "/flows", flow.as_str(), "/graph", "/services", "/dead", "/none"].map(|path| (api, path))
    }) {
        let page = api.request(Method::GET, path).send().await.unwrap();
        assert_eq!(page.status() == 200, path != "/none", "{path}");
        let page = page.text().await.unwrap().replace("&#x2f;", "/");
        let links = ["href=\"/", "src=\"/", "action=\"/"].into_iter().flat_map(|start| page.split(start).skip(1));
        let links: Vec<String> = links.map(|rest| format!("/{}", rest.split('"').next().unwrap())).collect();
        assert!(links.len() > 8 && links.iter().all(|link| link.starts_with("/tools/observer/")), "{path}: {links:?}");
    }
    for (query, target) in [("", "/flows"), ("order-1", flow.as_str())] {
        let found = direct.request(Method::GET, &format!("/search?q={query}")).send().await.unwrap();
        assert_eq!((found.status().as_u16(), found.url().path()), (200, format!("{PREFIX}{target}").as_str()));
    }
    assert!(api.text("/assets/observer.js").await.contains("EventSource"));
    assert_eq!(api.get("openapi.json").await["servers"], json!([{ "url": "/tools/observer/api/v1" }]));
    let live = api.request(Method::GET, "/api/v1/live").send().await.unwrap();
    assert_eq!(live.headers()["content-type"], "text/event-stream");
    assert_eq!(reply(api.request(Method::GET, "flows")).await.0, 404, "the prefix ends at a slash");
    for (path, status) in [("/readyz", 200), ("/tools/observer", 401), ("/tools/observer/api/v1/flows", 401)] {
        assert_eq!(reply(api.http.get(format!("{}{path}", direct.url))).await.0, status, "{path}");
    }
}

async fn only_listed_origins_may_post(api: &Api) {
    // 503 means that the request was admitted, and failed only because the service is down.
    for (origin, status) in [
        ("https://flows.example.org:8443", 503),
        ("https://[fd00::1]:8443", 503),
        ("https://plain.example.org", 503),
        ("https://flows.example.org:8444", 403),
        ("https://plain.example.org:8443", 403),
        ("https://flows.example.org.example.com:8443", 403),
        ("https://flows.example.org:8443@example.com", 403),
        ("null", 403),
    ] {
        // A proxy sends either the original Host without its port, or its own address.
        for host in ["flows.example.org", "127.0.0.1:1"] {
            let request =
                api.request(Method::POST, "/api/v1/dead/preview").header("host", host).header("origin", origin);
            let body = json!({ "service": "payments", "action": "redrive", "ids": [1] });
            assert_eq!(reply(request.json(&body)).await.0, status, "{origin} with the Host {host}");
        }
    }
}
