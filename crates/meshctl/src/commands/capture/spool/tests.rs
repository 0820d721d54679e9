//! Tests which events are captured with a flow that has links.

use capture::file::{self, Counts};
use sandbox::story;

use super::*;

/// Captures flows from a stream, and reads them back from a file.
fn captured(stream: &str, selected: &str) -> Vec<Flow> {
    let catalogue = story::catalogue(&[("held", &["entry"])], &[], &[]).unwrap();
    let kinds = Kinds::new(&catalogue.services, &[], [].into());
    let mut spool = Spool::new(selected.split(' ').map(ids::flow), kinds).unwrap();
    for event in story::events(stream).unwrap() {
        spool.add(&event).unwrap();
    }
    spool.close().unwrap();
    let header = capture::Header {
        time: cli_base::clock::now(),
        selection: String::new(),
        builds: [].into(),
        pseudonyms: Vec::new(),
        gaps: Vec::new(),
    };
    let mut bytes = Vec::new();
    let mut counts = Counts::default();
    file::write_header(&mut bytes, &header).unwrap();
    for found in spool.next_batch().unwrap().unwrap() {
        file::write_flow(&mut bytes, &found.flow, &mut counts).unwrap();
    }
    file::write_end(&mut bytes, counts).unwrap();
    file::Parts::new(&bytes[..], 1).unwrap().flat_map(|part| part.unwrap().flows).collect()
}

#[test]
fn a_flow_is_captured_with_those_that_it_starts_and_without_its_starter() {
    let unchanged = "held a a 0, held b a 1, held c a 1, asked p a 2, paid b b 0, done a b 5, paid c c 0";
    let explicit = "held a a 0, held b b<a 1, held c c<a 1, asked p b 2, paid b b 0, done a b 5, paid c c 0";
    for stream in [unchanged, explicit] {
        for (selected, expected) in [
            ("a", vec![("a", vec![1, 2, 3, 4, 5, 6, 7])]),
            ("a b", vec![("a", vec![1, 2, 3, 4, 5, 6, 7])]),
            ("b", vec![("b", vec![2, 4, 5, 6])]),
            ("b c", vec![("b", vec![2, 4, 5, 6]), ("c", vec![3, 7])]),
        ] {
            let flows = captured(stream, selected);
            let sequences = |flow: &Flow| (flow.id, Vec::from_iter(flow.events.iter().map(StoredEvent::sequence)));
            let expected = expected.into_iter().map(|(key, sequences)| (ids::flow(key), sequences));
            assert_eq!(Vec::from_iter(flows.iter().map(sequences)), Vec::from_iter(expected), "{selected} of {stream}");
            assert_eq!(flows.iter().flat_map(Flow::orphans).count(), 0, "nothing has expired");
        }
    }
}
