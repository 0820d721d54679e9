//! The record of a request that published an event or continued a flow, from which a replay runs it again.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::extract::{MatchedPath, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use envelope::FlowContext;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::secrets::Input;
use crate::Tx;

/// All that an operation gets of a request, but its secrets and its context. Field names are prefixed, so that a capture
/// mistakes none for a personal field.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The method and the route's pattern, such as `POST /trips/{id}/cancel`.
    #[serde(rename = "mesh.route")]
    pub(crate) route: String,
    /// The parameters stand apart from the route, so that a personal one is found by its name.
    #[serde(rename = "mesh.path", default, skip_serializing_if = "BTreeMap::is_empty")]
    path: BTreeMap<String, String>,
    #[serde(rename = "mesh.body", default, skip_serializing_if = "Option::is_none")]
    body: Option<Box<RawValue>>,
}

impl Record {
    /// The stored form of a request whose body is empty or valid JSON.
    pub(super) fn encode(parts: &Parts, Input { path, body }: &Input<'_>) -> serde_json::Result<String> {
        let pattern = parts.extensions.get().map_or(parts.uri.path(), MatchedPath::as_str);
        serde_json::to_string(&Self {
            route: format!("{} {pattern}", parts.method),
            path: path.iter().cloned().collect(),
            body: if body.is_empty() { None } else { Some(serde_json::from_slice(body)?) },
        })
    }

    /// The body of the request that makes a library run it again.
    pub(crate) fn to_rerun(&self, context: &FlowContext, rerun: Uuid) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct Rerun<'a> {
            path: &'a BTreeMap<String, String>,
            #[serde(skip_serializing_if = "Option::is_none")]
            body: Option<&'a RawValue>,
            context: BTreeMap<&'a str, &'a str>,
            rerun: Uuid,
        }
        serde_json::to_string(&Rerun {
            path: &self.path,
            body: self.body.as_deref(),
            context: context.iter().collect(),
            rerun,
        })
    }

    pub(super) fn to_request(&self) -> axum::http::Result<Request> {
        let (method, pattern) = self.route.split_once(' ').unwrap_or_default();
        let mut uri = pattern.replace("{*", "{");
        for (name, value) in &self.path {
            uri = uri.replace(&format!("{{{name}}}"), &utf8_percent_encode(value, NON_ALPHANUMERIC).to_string());
        }
        let body = self.body.as_ref().map_or_else(Body::empty, |json| json.get().to_owned().into());
        Request::builder().method(method).uri(uri).header(CONTENT_TYPE, "application/json").body(body)
    }
}

/// Inserts the transaction's records that were not stored with a reply.
pub(super) async fn store(tx: &mut Tx) -> sqlx::Result<()> {
    let (events, requests): (Vec<Uuid>, Vec<String>) = tx.repeat.records.drain(..).unzip();
    if !events.is_empty() {
        let insert = sqlx::query!(
            "insert into mesh.request (event_id, request) select * from unnest($1::uuid[], $2::text[]) on conflict do nothing",
            &events,
            &requests
        );
        insert.execute(&mut **tx).await?;
    }
    Ok(())
}
