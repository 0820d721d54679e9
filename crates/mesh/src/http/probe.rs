//! Answers the operational endpoints in plain types, which any web framework can send.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

/// The response to [`Embedded::probe`](crate::Embedded::probe).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProbeReply {
    /// The HTTP status; 404 for an unknown path.
    pub status: u16,
    /// The value of the header `Content-Type`.
    pub content_type: String,
    /// JSON, or the text format of Prometheus.
    pub body: String,
}

pub(crate) fn probe(routes: Router, path: &str) -> impl Future<Output = ProbeReply> + Send + use<> {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = path.parse().unwrap_or_default();
    async move {
        let Ok(response) = TowerToHyperService::new(routes).call(request).await;
        let (head, body) = response.into_parts();
        let content_type = head.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        ProbeReply {
            status: head.status.as_u16(),
            content_type: content_type.unwrap_or("text/plain").to_owned(),
            body: String::from_utf8_lossy(&to_bytes(body, usize::MAX).await.unwrap_or_default()).into_owned(),
        }
    }
}
