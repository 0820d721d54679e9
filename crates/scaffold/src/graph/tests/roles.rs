//! Tests the checks on flows that wait, start other flows, or go on after their end.

use sagamesh_contracts::Roles;

use super::*;

/// One service, `a`. An event is `name: role role`, a request `name -> event event`, and a subscriber
/// `event => event event`. The effect `x` is undone by `unx`.
fn service(lines: &str) -> (Catalogue, Roles) {
    let qualified = |names: &str| Vec::from_iter(names.split_whitespace().map(|name| format!("a.{name}")));
    let mut events = Vec::new();
    let mut actions = Vec::new();
    let mut reactions = Vec::new();
    let mut roles = Roles::default();
    for line in lines.split("; ") {
        if let Some((name, emits)) = line.split_once(" -> ") {
            actions.push(json!({ "name": name, "emits": qualified(emits) }));
        } else if let Some((name, emits)) = line.split_once(" => ") {
            let consumed = format!("a.{name}");
            reactions.push(json!({ "subscriber": name, "on": consumed, "majors": [1], "emits": qualified(emits) }));
        } else if let Some((name, words)) = line.split_once(": ") {
            let (marks, outcome): (Vec<&str>, Vec<&str>) =
                words.split(' ').partition(|word| ["rests", "after_end", "offered"].contains(word));
            for mark in marks {
                roles.merge(serde_json::from_value(json!({ mark: qualified(name) })).unwrap());
            }
            let mut event = event(&format!("a.{name}"), &outcome);
            if outcome.contains(&"effect") {
                event["undone_by"] = json!(format!("a.un{name}"));
            }
            events.push(event);
        }
    }
    (catalogue(vec![json!({ "service": "a", "facts": events, "actions": actions, "reactions": reactions })]), roles)
}

fn found(catalogue: &Catalogue, roles: &Roles) -> Vec<String> {
    let line = |finding: Finding| format!("{:?} {} {}", finding.severity, finding.rule, finding.subject);
    check::with_roles(catalogue, roles).into_iter().map(line).collect()
}

fn assert_findings(common: &str, cases: &[(&str, &[&str])]) {
    for (lines, expected) in cases {
        let (catalogue, roles) = service(&format!("{common}; {lines}"));
        assert_eq!(found(&catalogue, &roles), *expected, "{lines}");
    }
}

/// A seat is held, and then paid for or declined.
const HOLD: &str = "hold: entry effect; unhold: undo; paid: end; place -> hold";

#[test]
fn a_failure_that_ends_the_flow_may_follow_the_undoing() {
    let stranded = "Error undo-unreachable a.hold";
    let common = format!("{HOLD}; declined: failure; failed: failure end");
    assert_findings(
        &common,
        &[
            ("hold => paid declined; declined => unhold; unhold => failed", &[]),
            ("hold => paid declined; declined => unhold failed", &[]),
            ("freed: note; hold => paid declined; declined => freed failed; freed => unhold", &[]),
            ("hold => paid declined; declined => failed; free -> unhold", &[stranded]),
            ("late: note; hold => paid declined late; declined => unhold failed; late => failed", &[stranded]),
        ],
    );
}

#[test]
fn an_undo_and_an_end_may_wait_for_a_request_where_the_flow_rests() {
    let common = format!("{HOLD}; declined: failure; closed: end; hold => paid declined; unhold => closed");
    assert_findings(
        &format!("{common}; declined => asked; approve -> unhold"),
        &[
            ("asked: note rests", &[]),
            (
                "asked: note",
                &["Warning unheard-fact a.asked", "Error undo-unreachable a.hold", "Error no-end a.declined"],
            ),
        ],
    );
}

#[test]
fn a_flow_without_steps_has_to_end_or_to_rest() {
    assert_findings(
        "placed: entry; paid: end; place -> placed; placed => billed; pay -> paid",
        &[("billed: note rests", &[]), ("billed: note", &["Warning unheard-fact a.billed", "Warning no-end a.placed"])],
    );
}

#[test]
fn a_deadline_may_be_met_through_a_webhook_but_not_by_an_end_that_nothing_leads_to() {
    let unreachable = ["Error flow-end order", "Error flow-step order"];
    for (received, expected) in [("note", &[][..]), ("entry", &unreachable)] {
        let (mut catalogue, roles) = service(&format!(
            "placed: entry rests; received: {received}; paid: end; lost: end; place -> placed; pay -> received; \
             lose -> lost; received => paid"
        ));
        let step = json!({ "after": "a.placed", "expect": ["a.paid"], "within_seconds": 60, "owner": "a" });
        let flow = json!({ "name": "order", "entry": "a.placed", "terminal": ["a.paid"], "steps": [step] });
        catalogue.flows.push(serde_json::from_value(flow).unwrap());
        assert_eq!(found(&catalogue, &roles), expected);
    }
}

#[test]
fn a_linked_flow_neither_closes_a_loop_nor_undoes_its_starter() {
    let waiting_list = format!("{HOLD}; cancelled: end; hold => paid cancelled; cancelled => unhold; unhold => hold");
    let (catalogue, roles) = service(&waiting_list);
    assert_eq!(found(&catalogue, &roles), [""; 0]);
    assert!(Graph::new(&catalogue).to_string().contains("Unhold: each round starts a flow of its own"));

    assert_findings(
        &format!("{HOLD}; lost: failure end; hold => paid; paid => sent; sent => lost; free -> unhold"),
        &[("sent: entry", &[]), ("sent: note", &["Error undo-unreachable a.hold"])],
    );
}

#[test]
fn a_failure_that_is_expected_after_the_end_calls_for_nothing() {
    assert_findings(
        &format!("{HOLD}; hold => paid; paid => disputed; free -> unhold"),
        &[
            ("disputed: failure after_end", &[]),
            ("disputed: failure", &["Error unheard-failure a.disputed", "Error undo-unreachable a.hold"]),
        ],
    );
}

#[test]
fn a_mark_that_makes_no_sense_is_named() {
    assert_findings(
        "place -> placed; placed => done",
        &[
            ("placed: entry; done: end; asked: note offered; operator-act -> asked; asked => done", &[]),
            ("placed: entry; done: end rests", &["Error mark-rests a.done"]),
            ("placed: entry rests; done: end", &["Warning mark-rests a.placed"]),
            ("placed: entry; done: note after_end", &["Warning mark-after-end a.done"]),
            ("placed: entry; done: end offered", &["Error mark-offered a.done"]),
            ("placed: entry; done: end offered; operator-act -> done", &["Warning mark-offered a.done"]),
        ],
    );
    let (catalogue, mut roles) = service("placed: entry end; place -> placed");
    roles.rests.insert("a.plased".to_owned());
    let detail = "it is marked `rests`, and no service declares it: did you mean `a.placed`?";
    assert_eq!(check::with_roles(&catalogue, &roles), [Finding::error("unknown-fact", "a.plased", detail)]);
}
