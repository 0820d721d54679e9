//! Arbitrary messages for tests, loaded from files or generated. The tests of `crates/mesh` run them against a database.

use envelope::RawMessage;
use proptest::{collection::vec, option, prelude::*, sample::select};

/// One message out of a file.
pub(crate) fn of_file(file: &[u8]) -> RawMessage {
    let (head, body) = match file.windows(2).position(|pair| pair == b"\n\n") {
        Some(at) => (&file[..at], &file[at + 2..]),
        None => (file, &[][..]),
    };
    let head = String::from_utf8_lossy(head);
    let mut lines = head.split('\n');
    let subject = lines.next().unwrap_or_default().to_owned();
    let header = |line: &str| {
        let (name, value) = line.split_once(": ").unwrap_or((line, ""));
        (name.to_owned(), value.to_owned())
    };
    RawMessage { subject, headers: lines.map(header).collect(), body: body.to_vec() }
}

/// A valid message with a few random mutations.
pub(crate) fn generated() -> impl Strategy<Value = RawMessage> {
    (vec(change(), 0..5), option::of(text())).prop_map(|(changes, key)| {
        let mut raw = good();
        if let Some(key) = key {
            // The subject and the headers use the same key.
            raw.subject = format!("evt.probe.opened.v1.{}", envelope::bucket(&key));
            raw.headers.iter_mut().filter(|(_, value)| value == KEY).for_each(|(_, value)| value.clone_from(&key));
        }
        changes.into_iter().fold(raw, changed)
    })
}

const KEY: &str = "00000000-0000-0000-0000-000000000001";

/// A message as a publisher sends it.
fn good() -> RawMessage {
    let headers = [
        ("ce-specversion", "1.0"),
        ("ce-id", "0198d2f0-1c2b-8a4e-9f10-2233445566aa"),
        ("ce-source", "urn:mesh:probe"),
        ("ce-type", "probe.opened.v1"),
        ("ce-time", "2026-01-31T09:30:00.123Z"),
        ("ce-subject", KEY),
        ("content-type", "application/json"),
        ("ce-correlationid", "00000000-0000-0000-0000-000000000002"),
        ("ce-partitionkey", KEY),
        ("mesh-hops", "1"),
        ("ce-sequence", "00000000000000000002"),
        ("ce-traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
    ];
    RawMessage {
        subject: format!("evt.probe.opened.v1.{}", envelope::bucket(KEY)),
        headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        body: format!(r#"{{"id":"{KEY}","n":7,"note":"x"}}"#).into_bytes(),
    }
}

/// Text that replaces a header value or a part of the body.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        select(vec![
            "",
            " ",
            "0",
            "-1",
            "1e3",
            "1.0",
            "null",
            "%",
            "%00",
            "%0A",
            "%C0%A0",
            "%zz",
            "\"",
            "\"x\"",
            "\\",
            "\\u0000",
            "\\ud800",
            "\u{0}",
            "\u{7f}",
            "\u{feff}",
            "9007199254740993",
            "18446744073709551616",
            "1e400",
            "+00:00",
            "0000-01-01T00:00:00+23:59",
            "9999-12-31T23:59:60Z",
            "probe.opened.v2",
            "urn:mesh:schema:probe.opened:1:70000",
            "application/cloudevents+json",
            "00000000-0000-0000-0000-000000000000",
            "[[[[",
            "}}",
            ",",
            ":",
            "{\"n\":",
        ])
        .prop_map(str::to_owned),
        "\\PC{0,12}",
        "[!-~]{100,200}",
        "[ -~]{0,40}",
    ]
}

/// One mutation of a message.
#[derive(Debug, Clone)]
enum Change {
    Value(usize, String),
    Without(usize),
    Another(usize, String),
    Subject(String),
    Splice(usize, usize, String),
    Byte(usize, u8),
}

fn change() -> impl Strategy<Value = Change> {
    let at = || 0_usize..200;
    prop_oneof![
        4 => (at(), text()).prop_map(|(at, text)| Change::Value(at, text)),
        1 => at().prop_map(Change::Without),
        2 => (at(), text()).prop_map(|(at, text)| Change::Another(at, text)),
        1 => text().prop_map(Change::Subject),
        3 => (at(), 0_usize..20, text()).prop_map(|(at, len, text)| Change::Splice(at, len, text)),
        1 => (at(), any::<u8>()).prop_map(|(at, byte)| Change::Byte(at, byte)),
    ]
}

fn changed(mut raw: RawMessage, change: Change) -> RawMessage {
    let headers = raw.headers.len().max(1);
    let bytes = raw.body.len().max(1);
    match change {
        Change::Value(at, text) => {
            raw.headers.iter_mut().skip(at % headers).take(1).for_each(|line| line.1 = text.clone());
        }
        Change::Without(_) if raw.headers.is_empty() => {}
        Change::Without(at) => drop(raw.headers.remove(at % headers)),
        Change::Another(at, text) => {
            let name = raw.headers.get(at % headers).map(|(name, _)| name.to_ascii_uppercase());
            raw.headers.push((name.unwrap_or_default(), text));
        }
        Change::Subject(text) => raw.subject.push_str(&text),
        Change::Splice(at, len, text) => {
            let at = (at % bytes).min(raw.body.len());
            let end = (at + len).min(raw.body.len());
            drop(raw.body.splice(at..end, text.into_bytes()));
        }
        Change::Byte(at, byte) => raw.body.iter_mut().skip(at % bytes).take(1).for_each(|old| *old = byte),
    }
    raw
}
