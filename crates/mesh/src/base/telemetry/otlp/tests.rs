//! Tests the export of spans to a collector.

use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::HeaderMap;
use axum::routing::post;
use opentelemetry_sdk::error::OTelSdkResult;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry;

use super::*;
use crate::base::telemetry::environment::traces_url;
use crate::base::telemetry::{conventions, log};

/// The timeout of every wait; only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

/// A collector that hands on what is posted to it: content type and body.
async fn collector() -> (String, mpsc::UnboundedReceiver<(String, Bytes)>) {
    let (posted, posts) = mpsc::unbounded_channel();
    let receive = move |headers: HeaderMap, body: Bytes| async move {
        let content_type = headers["content-type"].to_str().unwrap_or_default().to_owned();
        posted.send((content_type, body)).is_ok().to_string()
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/v1/traces", listener.local_addr().unwrap());
    let router = Router::new().route("/v1/traces", post(receive));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (endpoint, posts)
}

/// The request that the flush has posted. Its own result does not count, because it gives up on a collector that is slow to reply.
async fn posted<T>(flushed: JoinHandle<OTelSdkResult>, posts: &mut mpsc::UnboundedReceiver<T>) -> T {
    let flushed = flushed.await.unwrap();
    let post = tokio::time::timeout(PATIENCE, posts.recv()).await;
    post.unwrap_or_else(|_| panic!("nothing was posted: {flushed:?}")).unwrap()
}

fn resource() -> Resource {
    Resource::builder_empty().with_service_name("orders").build()
}

/// On a runtime of one thread, which is blocked while it flushes: the exporter must not need it.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn spans_arrive_at_the_collector_when_the_process_ends() {
    let (endpoint, mut posts) = collector().await;
    let flushed = tokio::task::spawn_blocking(move || {
        let provider = provider(Some(&endpoint), resource()).unwrap();
        let subscriber = registry().with(log::spans(&provider));
        tracing::subscriber::with_default(subscriber, || {
            tracing::info_span!("deliver", subscriber = "charge-customer").in_scope(|| {});
        });
        provider.shutdown_with_timeout(PATIENCE)
    });
    let (content_type, body) = posted(flushed, &mut posts).await;
    assert_eq!(content_type, "application/x-protobuf");
    let text = String::from_utf8_lossy(&body);
    for expected in ["orders", "deliver", "charge-customer"] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
    assert!(posts.try_recv().is_err(), "one batch");
}

#[tokio::test]
async fn an_unavailable_collector_only_loses_spans() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/v1/traces", listener.local_addr().unwrap());
    drop(listener);
    let provider = provider(Some(&endpoint), resource()).unwrap();
    tracing::subscriber::with_default(registry().with(log::spans(&provider)), || {
        tracing::info_span!("deliver").in_scope(|| {});
    });
    // Shutdown must return. The last export may fail during it or before, so its result is ignored.
    let _ = provider.shutdown();
}

#[test]
fn the_path_of_the_specification_is_added_once() {
    for given in ["http://c:4318", "http://c:4318/", "http://c:4318/v1/traces"] {
        assert_eq!(traces_url(given), "http://c:4318/v1/traces");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_span_of_a_delivery_and_that_of_a_request_follow_the_conventions() {
    let (endpoint, mut posts) = collector().await;
    let flushed = tokio::task::spawn_blocking(move || {
        let provider = provider(Some(&endpoint), resource()).unwrap();
        let subject = "evt.orders.order_created.v1.7";
        let request = axum::extract::Request::builder().header("user-agent", "curl/8").body("".into()).unwrap();
        tracing::subscriber::with_default(registry().with(log::spans(&provider)), || {
            conventions::process(&tracing::info_span!("deliver"), "payments", subject, None);
            let span = tracing::info_span!("http_request");
            conventions::request(&span, &request);
            conventions::responded(&span, axum::http::StatusCode::SERVICE_UNAVAILABLE);
        });
        provider.shutdown_with_timeout(PATIENCE)
    });
    let body = posted(flushed, &mut posts).await.1;
    let text = String::from_utf8_lossy(&body);
    assert!(text.contains("process evt.orders.order_created.v1.{bucket}"), "{text}");
    for (key, value) in [
        ("messaging.system", "nats"),
        ("messaging.operation.type", "process"),
        ("messaging.destination.name", "evt.orders.order_created.v1.7"),
        ("messaging.consumer.group.name", "payments"),
        ("url.scheme", "http"),
        ("network.protocol.version", "1.1"),
        ("user_agent.original", "curl/8"),
        ("error.type", "503"),
    ] {
        // In protobuf, two tags and two lengths stand between a key and its text.
        let behind = text.split_once(key).unwrap_or_else(|| panic!("{key} in {text}")).1;
        assert!(behind[4..].starts_with(value), "{key}: {behind}");
    }
}
