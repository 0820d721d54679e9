//! An operation's response, in a form that can be stored and replayed.

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;

use super::Problem;
use super::problem::MEDIA_TYPE;
pub(super) use crate::handler::tx::StoredReply as Rendered;
use crate::handler::tx::Tx;

/// Stores the key of [`Reply::awaiting`] with the reply, so that a repeated request can wait too. It is not sent.
pub(super) const AWAITED_KEY: HeaderName = HeaderName::from_static("mesh-awaited-key");

/// The response to a request whose transaction commits. It is stored in the transaction that did the work, encrypted under the
/// request's idempotency key.
#[derive(Debug)]
pub struct Reply {
    status: StatusCode,
    location: Option<String>,
    awaited_key: Option<String>,
    body: Option<Result<Vec<u8>, serde_json::Error>>,
}

impl Reply {
    /// 201 with the new resource and its `Location`.
    pub fn created(location: impl Into<String>, resource: &impl Serialize) -> Self {
        Self { location: Some(location.into()), ..Self::json(StatusCode::CREATED, resource) }
    }

    /// 200 with the resource as it is now.
    pub fn ok(resource: &impl Serialize) -> Self {
        Self::json(StatusCode::OK, resource)
    }

    /// 202: accepted for asynchronous processing.
    pub fn accepted(resource: &impl Serialize) -> Self {
        Self::json(StatusCode::ACCEPTED, resource)
    }

    /// 204.
    #[must_use]
    pub fn no_content() -> Self {
        Self { status: StatusCode::NO_CONTENT, location: None, awaited_key: None, body: None }
    }

    /// Lets a request that may wait do so for the [outcome](super::Operation::outcome) of `key`, the key of the flow's
    /// events. Other requests get this reply, as does one whose time runs out.
    #[must_use]
    pub fn awaiting(self, key: impl std::fmt::Display) -> Self {
        Self { awaited_key: Some(key.to_string()), ..self }
    }

    /// For [`Replay::redo`](crate::Replay::redo): makes this the answer to a client that repeats the redone request with its
    /// `Idempotency-Key`. Without it, or if it has a field that is named like a secret, the client gets a 409
    /// that says that the request was done.
    pub fn restore(self, tx: &mut Tx) {
        tx.repeat.reply = self.render().ok();
    }

    /// Any status, with a JSON body. Unlike a [`Problem`], a reply with an error status commits the transaction.
    pub fn json(status: StatusCode, resource: &impl Serialize) -> Self {
        Self { status, location: None, awaited_key: None, body: Some(serde_json::to_vec(resource)) }
    }

    /// Serializes the reply. This happens before the commit, so that a serialization error rolls the work back.
    pub(super) fn render(self) -> Result<Rendered, Problem> {
        let mut headers = Vec::new();
        if let Some(location) = self.location {
            headers.push((header::LOCATION.as_str().to_owned(), location));
        }
        headers.extend(self.awaited_key.map(|key| (AWAITED_KEY.to_string(), key)));
        let body = match self.body.transpose().map_err(Problem::internal)? {
            Some(json) => {
                headers.push((header::CONTENT_TYPE.as_str().to_owned(), "application/json".to_owned()));
                Bytes::from(json)
            }
            None => Bytes::new(),
        };
        for (name, value) in &headers {
            parse_header(name, value)?;
        }
        Ok(Rendered { status: self.status.as_u16(), headers, body })
    }
}

impl Rendered {
    /// A problem that is stored in place of a reply.
    pub(super) fn of_problem(problem: &Problem) -> Self {
        let headers = vec![(header::CONTENT_TYPE.as_str().to_owned(), MEDIA_TYPE.to_owned())];
        let body = serde_json::to_vec(&problem.document()).unwrap_or_default().into();
        Self { status: problem.status().as_u16(), headers, body }
    }

    /// The reply as it is sent.
    pub(super) fn into_response(self) -> Response {
        match self.build() {
            Ok(response) => response,
            Err(problem) => problem.into_response(),
        }
    }

    fn build(self) -> Result<Response, Problem> {
        let status = StatusCode::from_u16(self.status).map_err(Problem::internal)?;
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = status;
        for (name, value) in &self.headers {
            let (name, value) = parse_header(name, value)?;
            response.headers_mut().insert(name, value);
        }
        Ok(response)
    }
}

fn parse_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), Problem> {
    let name = HeaderName::try_from(name).map_err(Problem::internal)?;
    let value = HeaderValue::from_str(value).map_err(Problem::internal)?;
    Ok((name, value))
}

#[cfg(test)]
mod tests;
