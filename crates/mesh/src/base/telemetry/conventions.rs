//! OpenTelemetry's semantic conventions for messaging and HTTP, by which backends recognise a consumer and a server.
//!
//! They are attributes of the exported span, not log fields, and cost nothing while no span is exported.

use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{MatchedPath, Request};
use axum::http::{StatusCode, header};
use envelope::Metadata;
use opentelemetry::KeyValue;
use opentelemetry::trace::{Status, TraceContextExt};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Process-wide, like the `tracing` subscriber.
static IS_EXPORTED: AtomicBool = AtomicBool::new(false);

#[cfg(feature = "otlp")]
pub(super) fn spans_are_exported() {
    IS_EXPORTED.store(true, Ordering::Relaxed);
}

pub(super) fn is_exported() -> bool {
    IS_EXPORTED.load(Ordering::Relaxed)
}

/// Describes the span of a delivery. Afterwards its parent is fixed.
pub(crate) fn process(span: &Span, service: &'static str, subject: &str, metadata: Option<&Metadata>) {
    if !is_exported() {
        return;
    }
    let template = format!("{}.{{bucket}}", subject.rsplit_once('.').map_or("", |(event_type, _)| event_type));
    let context = span.context();
    let span = context.span();
    span.update_name(format!("process {template}"));
    span.set_attributes([
        KeyValue::new("messaging.system", "nats"),
        KeyValue::new("messaging.operation.name", "process"),
        KeyValue::new("messaging.operation.type", "process"),
        KeyValue::new("messaging.destination.name", subject.to_owned()),
        KeyValue::new("messaging.destination.template", template),
        KeyValue::new("messaging.consumer.group.name", service),
    ]);
    if let Some(metadata) = metadata {
        span.set_attributes([
            KeyValue::new("messaging.message.id", metadata.id.to_string()),
            KeyValue::new("messaging.message.conversation_id", metadata.correlation_id.to_string()),
        ]);
    }
}

/// Describes the span of a request. Afterwards its parent is fixed.
pub(crate) fn request(span: &Span, request: &Request) {
    if !is_exported() {
        return;
    }
    let route = request.extensions().get::<MatchedPath>().map(|route| route.as_str().to_owned());
    let agent = request.headers().get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    let version = format!("{:?}", request.version()).replace("HTTP/", "");
    let context = span.context();
    let span = context.span();
    span.set_attributes([KeyValue::new("url.scheme", "http"), KeyValue::new("network.protocol.version", version)]);
    span.set_attributes(route.map(|route| KeyValue::new("http.route", route)));
    span.set_attributes(agent.map(|agent| KeyValue::new("user_agent.original", agent.to_owned())));
}

/// Marks a request's span as failed on a 5xx status. A 4xx status is not a server error.
pub(crate) fn responded(span: &Span, status: StatusCode) {
    if status.is_server_error() {
        failed(span, status.as_str());
    }
}

/// Marks a span as failed.
pub(crate) fn failed(span: &Span, error_type: &str) {
    if is_exported() {
        span.set_attribute("error.type", error_type.to_owned());
        span.set_status(Status::error(""));
    }
}
