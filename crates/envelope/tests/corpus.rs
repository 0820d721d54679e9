//! Messages as anybody may send them: none is fatal, and what is accepted can be stored and reacted to.
//!
//! `corpus/` holds what generators and fuzzers have come to, one message in each file, in the form in which it is written on
//! the wire: the subject, the headers, an empty line, the body. Add what fails; every run reads all of it. So does
//! `crates/mesh/tests/runtime/delivery/corpus.rs`, against a database.
#![expect(clippy::expect_used, reason = "a step of a test that fails is a failed test")]

mod messages;

use std::path::Path;

use envelope::{Event, Metadata, RawMessage, Subject, decode, encode, ids, peek};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What all messages of the corpus are about, if they are about anything.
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

/// Reads a message, and does with what was accepted what services do: find its key, store its texts, say something because
/// of it.
fn take(raw: &RawMessage) {
    let decoded = decode::<Opened>(raw);
    let Ok(metadata) = peek(raw) else {
        assert!(decoded.is_err(), "no fact without an envelope");
        return;
    };
    let subject = Subject::new(&metadata.event_type, &metadata.key).expect("the key can be published about");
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
        let body = encode(&event).expect("what was read can be said again");
        assert_eq!(serde_json::from_slice::<Opened>(&body).expect("a body of ours"), event);
    }
}

#[test]
fn the_corpus_is_taken() {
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
    fn whatever_is_done_to_a_message_it_is_taken(raw in messages::generated()) {
        take(&raw);
    }
}
