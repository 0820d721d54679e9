//! Middleware for every request: tracing, metrics, panic handling, and conversion of errors to problem details.

use std::any::Any;

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use envelope::TraceContext;
use tokio::time::Instant;
use tracing::{Instrument, Span, field};

use super::problem::ProblemType;
use super::{Problem, admin};
use crate::base::redaction::for_log;
use crate::base::telemetry::{conventions, trace};
use crate::base::{errors, metrics};

/// The outermost layer: one span and one measurement per request, and every error as a problem.
pub(super) async fn observe(request: Request, next: Next) -> Response {
    let started = Instant::now();
    let operation = operation(&request);
    let path = request.uri().path().to_owned();
    let span = span(&request, &operation);
    let response = async { settle(next.run(request).await, path).await }.instrument(span.clone()).await;
    let status = response.status().as_u16();
    // An unsigned number would be exported as text.
    span.record("http.response.status_code", i64::from(status));
    conventions::responded(&span, response.status());
    metrics::http_request(&operation, status, started.elapsed());
    response
}

/// Creates a request's span, in the client's trace. The operational endpoints are polled often, and are not traced.
fn span(request: &Request, operation: &str) -> Span {
    if admin::PATHS.contains(&request.uri().path()) {
        return Span::none();
    }
    // The semantic conventions omit an unmatched route from the name, and use `_OTHER` for an unknown method.
    let name = operation.trim_end_matches(" unmatched");
    let (method, name) = match name.strip_prefix("OTHER") {
        Some(route) => ("_OTHER", format!("HTTP{route}")),
        None => (request.method().as_str(), name.to_owned()),
    };
    let span = tracing::info_span!(
        "http_request",
        otel.name = name,
        otel.kind = "server",
        http.request.method = method,
        // The path itself may hold a name or a token.
        url.path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str),
        http.response.status_code = field::Empty,
    );
    if let Some(parent) = trace_context(request.headers()) {
        trace::set_parent(&span, &parent);
    }
    conventions::request(&span, request);
    span
}

/// Returns a low-cardinality label of method and route: never the path, which has ids, nor an unknown method.
fn operation(request: &Request) -> String {
    let route = request.extensions().get::<MatchedPath>().map_or("unmatched", MatchedPath::as_str);
    let method = match *request.method() {
        Method::GET | Method::HEAD | Method::POST | Method::PUT | Method::PATCH | Method::DELETE | Method::OPTIONS => {
            request.method().as_str()
        }
        _ => "OTHER",
    };
    format!("{method} {route}")
}

fn trace_context(headers: &HeaderMap) -> Option<TraceContext> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).map(ToOwned::to_owned);
    Some(TraceContext {
        traceparent: text(envelope::headers::TRACEPARENT)?,
        tracestate: text(envelope::headers::TRACESTATE),
    })
}

/// Names the instance of a problem, logs its cause, and turns an error in plain text into a problem.
async fn settle(response: Response, path: String) -> Response {
    let problem = match response.extensions().get::<Problem>() {
        Some(problem) => problem.clone(),
        None if is_bare_error(&response) => return describe(response, path).await,
        None => return response,
    };
    match problem.cause() {
        Some(cause) if problem.status().is_server_error() => {
            let error = for_log(&errors::describe(&**cause), &[], "");
            tracing::error!(status = problem.status().as_u16(), %error, "request failed");
        }
        _ => tracing::debug!(status = problem.status().as_u16(), "request refused"),
    }
    problem.at(path).into_response()
}

/// Whether the response is an error without a JSON body, such as the framework's own.
fn is_bare_error(response: &Response) -> bool {
    let status = response.status();
    let json = |value: &header::HeaderValue| value.to_str().is_ok_and(|text| text.contains("json"));
    (status.is_client_error() || status.is_server_error())
        && !response.headers().get(header::CONTENT_TYPE).is_some_and(json)
}

/// The longest error text that is copied into a problem, in bytes.
const DETAIL_BYTES_MAX: usize = 4096;

async fn describe(response: Response, path: String) -> Response {
    let (mut parts, body) = response.into_parts();
    let text = to_bytes(body, DETAIL_BYTES_MAX).await.unwrap_or_default();
    let (kind, fallback) = match parts.status {
        StatusCode::NOT_FOUND => (ProblemType::NotFound, "there is nothing at this path"),
        StatusCode::METHOD_NOT_ALLOWED => (ProblemType::MethodNotAllowed, "this path does not take this method"),
        StatusCode::PAYLOAD_TOO_LARGE => (ProblemType::TooLarge, "the body is too large"),
        status if status.is_client_error() => (ProblemType::BadRequest, "the request cannot be read"),
        _ => (ProblemType::Internal, "the request failed inside the service"),
    };
    let detail = if text.is_empty() { fallback.to_owned() } else { String::from_utf8_lossy(&text).into_owned() };
    let problem = Problem::new(parts.status, kind, detail).at(path).into_response();
    // Retain the error's headers, such as `Allow`, and replace those that describe its body.
    let (problem_parts, body) = problem.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.extend(problem_parts.headers);
    Response::from_parts(parts, body)
}

/// The response to a panic in a handler.
pub(super) fn panicked(panic: Box<dyn Any + Send>) -> Response<Body> {
    Problem::panicked(panic).into_response()
}
