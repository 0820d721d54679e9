//! The record of a request to an application's own route, and the request that a replay makes of it. No I/O.

use std::collections::BTreeMap;

use envelope::FlowContext;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::sidecar::handler::library::RouteRequest;

const FORM: &str = "application/x-www-form-urlencoded";
const MULTIPART: &str = "multipart/form-data";

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Some routers compare the path before they decode it, and these characters occur in fixed segments such as `orders:cancel`.
const ENCODED_IN_PATH: &AsciiSet = &ENCODED.remove(b':').remove(b'@').remove(b'$').remove(b',').remove(b'=');

/// A request as a library's middleware has recorded it. Every value is decoded and stands alone, so that a capture can replace it.
#[derive(Debug, Deserialize)]
pub(crate) struct RouteRecord {
    #[serde(rename = "mesh.method")]
    method: String,
    /// The path, split at each slash after the first.
    #[serde(rename = "mesh.segments")]
    segments: Vec<String>,
    #[serde(rename = "mesh.query", default)]
    query: Fields,
    #[serde(rename = "mesh.media_type")]
    media_type: Option<String>,
    /// The [`Fields`] of a form, or else JSON.
    #[serde(rename = "mesh.body")]
    body: Option<Box<RawValue>>,
    /// The id that the application's authentication has found.
    #[serde(rename = "mesh.caller")]
    caller: Option<String>,
}

/// The fields of a query or of a form.
#[derive(Debug, Default, Deserialize)]
struct Fields(BTreeMap<String, Values>);

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Values {
    One(String),
    Many(Vec<String>),
}

impl RouteRecord {
    /// The request in which the first event of `publisher` gets the id `rerun`.
    pub(super) fn to_request(
        &self,
        publisher: &str,
        context: &FlowContext,
        rerun: Uuid,
    ) -> serde_json::Result<RouteRequest> {
        let segments = self.segments.iter().map(|segment| utf8_percent_encode(segment, ENCODED_IN_PATH).to_string());
        let path = Vec::from_iter(segments).join("/");
        let query = self.query.url_encoded();
        let mut media_type = self.media_type.clone();
        let mut body = String::new();
        if let Some(json) = self.body.as_deref().map(RawValue::get) {
            body = match self.media_type.as_deref() {
                Some(FORM) => serde_json::from_str::<Fields>(json)?.url_encoded(),
                Some(MULTIPART) => {
                    media_type = Some(format!("{MULTIPART}; boundary={rerun}"));
                    serde_json::from_str::<Fields>(json)?.multipart(&rerun.to_string())
                }
                _ => json.to_owned(),
            };
        }
        let context = BTreeMap::from_iter(context.iter());
        let ticket = json!({ "publisher": publisher, "rerun": rerun, "context": context, "caller": self.caller });
        Ok(RouteRequest {
            method: self.method.clone(),
            target: format!("/{path}{}{query}", if query.is_empty() { "" } else { "?" }),
            rerun: utf8_percent_encode(&ticket.to_string(), ENCODED).to_string(),
            media_type,
            body,
        })
    }
}

impl Fields {
    fn pairs(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter().flat_map(|(name, values)| {
            let values = match values {
                Values::One(value) => std::slice::from_ref(value),
                Values::Many(values) => values.as_slice(),
            };
            values.iter().map(move |value| (name, value))
        })
    }

    fn url_encoded(&self) -> String {
        let encoded = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
        Vec::from_iter(self.pairs().map(|(name, value)| format!("{}={}", encoded(name), encoded(value)))).join("&")
    }

    fn multipart(&self, boundary: &str) -> String {
        let parts = self.pairs().map(|(name, value)| {
            let name = name.replace('"', "%22");
            format!("--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        });
        parts.chain([format!("--{boundary}--\r\n")]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(media_type: &str) -> RouteRequest {
        let record = json!({
            "mesh.method": "PUT", "mesh.segments": ["a/b c", "it:cancel", ""], "mesh.query": { "q": ["1+1", "é"] },
            "mesh.media_type": media_type, "mesh.body": { "a&b": "x=y" },
        });
        let record: RouteRecord = serde_json::from_str(&record.to_string()).unwrap();
        record.to_request("checkout", &FlowContext::default(), Uuid::nil()).unwrap()
    }

    #[test]
    fn a_record_is_encoded_as_its_client_would() {
        assert_eq!(request(FORM).target, "/a%2Fb%20c/it:cancel/?q=1%2B1&q=%C3%A9");
        assert_eq!(request(FORM).body, "a%26b=x%3Dy");
        assert_eq!(request("application/merge-patch+json").body, r#"{"a&b":"x=y"}"#);
        let RouteRequest { media_type, body, .. } = request(MULTIPART);
        let nil = Uuid::nil();
        assert_eq!(media_type, Some(format!("multipart/form-data; boundary={nil}")));
        let part = "Content-Disposition: form-data; name=\"a&b\"\r\n\r\nx=y";
        assert_eq!(body, format!("--{nil}\r\n{part}\r\n--{nil}--\r\n"));
    }
}
