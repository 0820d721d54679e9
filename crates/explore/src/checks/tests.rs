//! Tests the verdicts on flows that link, rest and reopen in a project that declares no flow, and the reading of queries.

use capture::Services;
use sandbox::story;

use super::*;

/// An order's seat is booked and then paid, which a webhook reports.
fn checks() -> Checks {
    let events: [(&str, &[&str]); 11] = [
        ("held", &["entry"]),
        ("booked", &["effect"]),
        ("refused", &["failure"]),
        ("billed", &[]),
        ("paid", &[]),
        ("done", &["end"]),
        ("expired", &[]),
        ("cancelled", &["failure", "end"]),
        ("released", &["undo"]),
        ("refunded", &["undo", "end"]),
        ("reopened", &[]),
    ];
    let reactions: [(&str, &[&str]); 7] = [
        ("held", &["booked", "refused", "expired"]),
        ("booked", &["billed"]),
        ("paid", &["done"]),
        ("refused", &["cancelled"]),
        ("expired", &["cancelled"]),
        ("cancelled", &["released", "held"]),
        ("reopened", &["booked"]),
    ];
    let requested = ["held", "paid", "refunded", "reopened"];
    let catalogue = story::catalogue(&events, &reactions, &requested).unwrap();
    let judge = Judge::new(catalogue, &story::roles(&["billed"], &["refunded", "reopened"]));
    Checks::new(judge, Settings::default(), BTreeMap::new())
}

fn flow(story: &str) -> Flow {
    Flow { id: envelope::ids::flow("a"), events: story::events(story).unwrap(), ..Flow::default() }
}

fn running() -> Services {
    [("shop".to_owned(), None)].into()
}

const DONE: &str = "held a a 0, booked a a 1, billed a a 2, paid a a 0, done a a 4";
const CANCELLED: &str = "held a a 0, booked a a 1, expired a a 1, cancelled a a 3, released a a 4";

#[test]
fn each_linked_flow_is_judged_on_its_own_and_may_rest_reopen_or_be_refunded() {
    let checks = checks();
    for (begun, sequel, expected) in [
        (CANCELLED, "held b a 4, expired b a 6, cancelled b a 7", ""),
        (CANCELLED, "held b b<a 4, booked b b 6, billed b b 7, paid b b 0, done b b 9", ""),
        (CANCELLED, "held b a 4, booked b a 6, billed b a 7", ""),
        ("held a a 0", "booked a a 1, billed a a 2", ""),
        (DONE, "refunded a a 0, released a a 6", ""),
        (DONE, "reopened a a 0, booked a a 6, billed a a 7, paid a a 0, done a a 9", ""),
        (DONE, "done a a 4", "it ended 2 times with Done"),
        (DONE, "expired a a 1, cancelled a a 6, released a a 7", "it ended in more than one way: Done, Cancelled"),
        ("held a a 0", "booked a a 1", "it has no terminal event"),
        (
            "held a a 0, booked a a 1",
            "expired a a 1, cancelled a a 3, cancelled a a 3",
            "it ended 2 times with Cancelled; Cancelled occurs 2 times for the key a, and so asks again for Released; \
             Booked is not undone by Released",
        ),
        (
            CANCELLED,
            "held b a 4, booked b a 6, expired b a 6, cancelled b a 8",
            "in the started flow b: Booked is not undone by Released",
        ),
        (
            "held a a 0, booked a a 1, expired a a 1, cancelled a a 3",
            "held b a 4, booked b a 5, expired b a 5, cancelled b a 7, released b a 8",
            "Booked is not undone by Released",
        ),
    ] {
        let run = flow(&format!("{begun}, {sequel}"));
        let running = running();
        let trial = checks.judge.trial(&flow(DONE), &run, &running);
        let problems = checks.miscounted(&flow(DONE), &run, &trial).into_iter().chain(checks.declared(&run, &trial));
        let problems = Vec::from_iter(problems.map(|problem| problem.text));
        assert_eq!(problems.join("; "), expected, "{begun}, {sequel}");
    }
}

#[test]
fn a_flow_is_wholly_undone_once_it_has_ended_and_each_effect_has_its_undo() {
    let checks = checks();
    for (run, expected) in [
        (CANCELLED, Undone::AfterFailure),
        ("held a a 0, refused a a 1, cancelled a a 2", Undone::AfterFailure),
        (DONE, Undone::No),
        (&format!("{DONE}, refunded a a 0, released a a 6"), Undone::AfterFailure),
        (&format!("{DONE}, released a a 0"), Undone::AfterSuccess),
        (&format!("{CANCELLED}, held b a 4"), Undone::No),
        ("held a a 0, cancelled a a 1, released a a 2", Undone::No),
    ] {
        let running = running();
        assert_eq!(
            checks.undone(&flow(run), &checks.judge.trial(&flow(DONE), &flow(run), &running)),
            expected,
            "{run}"
        );
    }
}

#[test]
fn a_statement_is_found_exactly_where_it_stands_outside_comments() {
    let blanks = [" ", "\r\n", ";", "-- select /*\n", "/* select -- */", "/* é /* select */ select */"];
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..200 {
        let mut parts: Vec<_> = (0..random.usize(..6)).map(|_| blanks[random.usize(..blanks.len())]).collect();
        assert!(!has_statement(&parts.concat()), "{parts:?}");
        parts.insert(random.usize(..=parts.len()), "select");
        assert!(has_statement(&parts.concat()), "{parts:?}");
    }
}
