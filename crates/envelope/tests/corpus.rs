//! Tests that no message causes a panic, and that every accepted one can be stored and reacted to.
//!
//! `corpus/` holds cases that generators and fuzzers have found, one message per file, in wire format: the subject, the
//! headers, an empty line, the body. Add any failing case; every run reads all of them. So does
//! `crates/mesh/tests/runtime/delivery/corpus.rs`, against a database.
#![expect(clippy::expect_used, reason = "a step of a test that fails is a failed test")]

mod messages;

use std::path::Path;

use envelope::{Event, Metadata, RawMessage, Subject, decode, encode, ids, peek};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The event that the valid messages of the corpus carry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Opened {
    id: Uuid,
    n: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

impl Event for Opened {
    const DOMAIN: &'static str = "probe";
    const NAME: &'static str = "opened";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// Decodes a message and, if it is accepted, uses it as a service would: finds its key, checks that its text can be stored, and
/// builds a reaction.
fn take(raw: &RawMessage) {
    let decoded = decode::<Opened>(raw);
    let Ok(metadata) = peek(raw) else {
        assert!(decoded.is_err(), "an event needs a valid envelope");
        return;
    };
    let subject = Subject::new(&metadata.event_type, &metadata.key).expect("the key is valid for publishing");
    assert_eq!(subject.as_str(), raw.subject);
    let extensions = metadata.extensions.iter().flat_map(|(name, value)| [name, value]);
    for text in [&metadata.source, &metadata.emitter].into_iter().chain(extensions) {
        assert!(!text.contains('\0'), "PostgreSQL holds no NUL: {text:?}");
    }
    let answer = Metadata {
        id: ids::derive(metadata.occurrence(), "probe/answer", 0),
        source: "urn:mesh:probe".to_owned(),
        causation_id: Some(metadata.id),
        sequence: 1,
        emitter: "probe/answer@1".to_owned(),
        hops: metadata.hops.saturating_add(1),
        occurrence_id: None,
        extensions: Vec::new(),
        ..metadata
    };
    let headers = answer.to_headers().expect("a reaction can be published");
    let read = Metadata::from_headers(headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let read = read.expect("a reaction can be read");
    // A trace that is too long is left out.
    assert_eq!(Metadata { trace: None, ..read }, Metadata { trace: None, ..answer });
    if let Ok((_, event)) = decoded {
        let body = encode(&event).expect("a decoded event can be encoded again");
        assert_eq!(serde_json::from_slice::<Opened>(&body).expect("a body of ours"), event);
    }
}

#[test]
fn every_corpus_message_is_accepted_or_refused_cleanly() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let mut accepted = 0;
    let mut files = 0;
    for file in std::fs::read_dir(folder).expect("the corpus is where it should be") {
        let path = file.expect("an entry").path();
        let raw = messages::of_file(&std::fs::read(&path).expect("a file"));
        println!("{}", path.display());
        take(&raw);
        files += 1;
        accepted += usize::from(decode::<Opened>(&raw).is_ok());
    }
    assert!(accepted >= 5 && files - accepted >= 5, "{accepted} of {files} are accepted");
}

proptest! {
    /// `PROPTEST_CASES=1000000 cargo test -p envelope --test corpus` looks for longer.
    #[test]
    fn any_mutated_message_is_accepted_or_refused_cleanly(raw in messages::generated()) {
        take(&raw);
    }
}
