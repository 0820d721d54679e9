//! Reads the CloudEvents in a program's reply.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, bail};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use envelope::text;
use percent_encoding::percent_decode;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName};
use sagamesh::remote::{RepliedEvent, ReplyEvent};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// An event in the JSON format.
type Structured = BTreeMap<String, Box<RawValue>>;

fn header(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()).trim().to_ascii_lowercase())
}

/// The compression of the body, if it has one.
pub(crate) fn encoding(headers: &HeaderMap) -> Option<String> {
    header(headers, CONTENT_ENCODING).filter(|encoding| !["", "identity"].contains(&encoding.as_str()))
}

/// The media type, if it is one of structured or batched mode.
fn structured_type(headers: &HeaderMap) -> Option<String> {
    let media_type = header(headers, CONTENT_TYPE)?.split(';').next()?.trim().to_owned();
    media_type.starts_with("application/cloudevents").then_some(media_type)
}

/// Reads no event, one in binary or structured mode, or a batch.
pub(crate) fn read(headers: &HeaderMap, body: &[u8]) -> anyhow::Result<Vec<ReplyEvent>> {
    if let Some(encoding) = encoding(headers).filter(|_| !body.is_empty()) {
        bail!("the program's reply has `Content-Encoding: {encoding:.40}`: turn compression off for this route");
    }
    let body = text::plain(body);
    let structured_type = structured_type(headers);
    if let Some(other) = structured_type.as_ref().filter(|it| it.contains('+') && !it.ends_with("+json")) {
        bail!("the program's reply is {other:.80}: send application/cloudevents+json");
    }
    // A structured event may repeat its attributes as headers, so the content type decides first.
    let is_binary = structured_type.is_none() && headers.contains_key("ce-type");
    let events = match body.trim_ascii() {
        data if is_binary => binary(headers, data).map(|event| vec![event]),
        b"" if headers.contains_key("ce-type") => Err(anyhow!("it has `ce-type`, but no body")),
        b"" | b"null" => Ok(Vec::new()),
        batch @ [b'[', ..] => parse(batch).and_then(|all: Vec<_>| all.into_iter().map(structured).collect()),
        one => parse(one).and_then(structured).map(|event| vec![event]),
    };
    events.context("the program's reply is neither empty, nor an event with `type` and `data`, nor a list of them")
}

fn parse<'a, T: Deserialize<'a>>(json: &'a [u8]) -> anyhow::Result<T> {
    // The parser's message quotes a string of any length.
    serde_json::from_slice(json).map_err(|error| anyhow!("{:.200}", error.to_string()))
}

fn binary(headers: &HeaderMap, data: &[u8]) -> anyhow::Result<ReplyEvent> {
    let attributes = headers.iter().filter_map(|(name, value)| {
        let value = percent_decode(value.as_bytes()).decode_utf8_lossy().into_owned();
        Some((name.as_str().strip_prefix("ce-")?.to_owned(), value))
    });
    event(attributes.collect(), parse(data)?)
}

fn structured(mut members: Structured) -> anyhow::Result<ReplyEvent> {
    // Some SDKs write every member that is not set as null.
    members.retain(|_, value| value.get() != "null");
    let data = match (members.remove("data"), members.remove("data_base64")) {
        (Some(data), None) => data,
        (None, Some(encoded)) => {
            let bytes = BASE64_STANDARD.decode(parse::<String>(encoded.get().as_bytes())?);
            parse(&bytes.context("`data_base64` is not base64")?)?
        }
        (None, None) => bail!("`data` is missing"),
        (Some(_), Some(_)) => bail!("it has both `data` and `data_base64`"),
    };
    let text = |(name, value): (String, Box<RawValue>)| match parse(value.get().as_bytes())? {
        Value::String(text) => Ok((name, text)),
        _ => anyhow::Ok((name, value.get().to_owned())),
    };
    event(members.into_iter().map(text).collect::<anyhow::Result<_>>()?, data)
}

fn event(mut extensions: BTreeMap<String, String>, data: Box<RawValue>) -> anyhow::Result<ReplyEvent> {
    let event_type = extensions.remove("type").context("`type` is missing")?;
    let key = extensions.remove("partitionkey").or_else(|| extensions.get("subject").cloned());
    // A subject other than the key stays, so that the runtime reports it as not published.
    extensions.retain(|name, value| name != "subject" || Some(&*value) != key.as_ref());
    let dataschema = extensions.remove("dataschema");
    Ok(ReplyEvent { event: RepliedEvent { event_type, subject: key, dataschema, data }, extensions })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRUCTURED: (&str, &str) = ("content-type", "Application/CloudEvents+JSON; charset=utf-8");
    const TYPED: (&str, &str) = ("ce-type", "a.b.v1");

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn every_form_of_reply_keeps_its_data_and_none_is_read_in_part() {
        let mut random = fastrand::Rng::with_seed(42);
        for _ in 0..200 {
            let text: String = (0..8).map(|_| random.char(..)).collect();
            let data = format!(r#"{{"z":{}.10,"a":{}}}"#, random.u64(..), serde_json::json!(text));
            let one = format!(r#"{{"specversion":"1.0","type":"a.b.v1","data":{data}}}"#);
            let encoded =
                format!(r#"{{"type":"a.b.v1","data":null,"data_base64":"{}"}}"#, BASE64_STANDARD.encode(&data));
            let batch = format!("[{one},{encoded}]");
            for (pairs, body, count) in [
                (&[][..], &one, 1),
                (&[], &batch, 2),
                (&[TYPED], &data, 1),
                (&[TYPED, ("content-type", "application/json")], &data, 1),
                (&[TYPED, STRUCTURED], &one, 1),
                (&[TYPED, ("content-type", "application/cloudevents-batch+json")], &batch, 2),
            ] {
                let events = read(&headers(pairs), body.as_bytes()).unwrap();
                let found = events.iter().map(|it| (&*it.event.event_type, it.event.data.get()));
                assert!(found.eq(vec![("a.b.v1", &*data); count]));
                assert!(read(&headers(pairs), &body.as_bytes()[..random.usize(1..body.len())]).is_err());
            }
        }
        assert!(["", " null\n", "[]"].iter().all(|body| read(&headers(&[]), body.as_bytes()).unwrap().is_empty()));
    }

    #[test]
    fn both_modes_give_the_key_and_the_other_attributes() {
        let binary = [TYPED, ("ce-partitionkey", "k%2F1"), ("ce-subject", "s"), ("ce-ctxshard", "7")];
        let structured = r#"{"type":"a.b.v1","partitionkey":"k/1","subject":"s","ctxshard":7,"time":null,"data":{}}"#;
        for (pairs, body) in [(&binary[..], "{}"), (&[STRUCTURED], structured)] {
            let ReplyEvent { event, extensions } = read(&headers(pairs), body.as_bytes()).unwrap().remove(0);
            assert_eq!(event.subject.as_deref(), Some("k/1"));
            assert_eq!(serde_json::json!(extensions), serde_json::json!({ "ctxshard": "7", "subject": "s" }));
        }
    }

    #[test]
    fn a_reply_that_cannot_be_read_is_refused_with_the_cause() {
        for (pairs, body, cause) in [
            (&[("content-encoding", "gzip")][..], "\u{1f}", "`Content-Encoding: gzip`: turn compression off"),
            (&[("content-type", "application/cloudevents+protobuf")], "\n", "is application/cloudevents+protobuf"),
            (&[TYPED, STRUCTURED], "", "no body"),
            (&[TYPED, STRUCTURED], r#"{"key":"k"}"#, "`data` is missing"),
            (&[], r#"{"data":{}}"#, "`type` is missing"),
        ] {
            let error = format!("{:#}", read(&headers(pairs), body.as_bytes()).unwrap_err());
            assert!(error.contains(cause), "{error}");
        }
    }
}
