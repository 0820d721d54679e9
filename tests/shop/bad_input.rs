//! Input that cannot be replayed is rejected with its cause, before anything starts.

use std::fs;

use crate::project::{Project, flow};

/// A project whose one service would fail any replay that got as far as starting it.
fn project() -> Project {
    Project::new("events", "nats", "[services.orders]\ncommand = [\"false\"]\ndatabase = false\n")
}

#[test]
fn an_invalid_file_exits_with_2_and_is_not_modified() {
    let (project, good) = (project(), fs::read_to_string(flow("confirmed")).unwrap());
    let last = good.lines().count();
    let confirmed = 1 + good.lines().position(|line| line.contains("evt.orders.order_confirmed")).unwrap();
    let cases = [
        (
            good[..good.rfind("{\"kind\":\"end\"").unwrap()].to_owned(),
            format!("line {}: the file is cut short", last - 1),
        ),
        (good.replacen("\n{", "\n<html>{", 1), "line 2: it is not JSON".to_owned()),
        (
            good.replace("mesh-capture/1", "mesh-capture/7"),
            "line 1: the format \"mesh-capture/7\" is unknown".to_owned(),
        ),
        (
            good.replace("order_confirmed", "order_lost"),
            format!("line {confirmed}: unknown event type orders.order_lost.v1"),
        ),
        (
            good.replacen('\n', &format!("\n{}\n", "x".repeat(2 << 20)), 1),
            "line 2: it is longer than the limit".to_owned(),
        ),
    ];
    for (text, cause) in cases {
        project.write("bad.jsonl", &text);
        for flag in ["--dry", "--update"] {
            let printed = project.expect(2, &["replay", "bad.jsonl", flag]);
            assert!(printed.starts_with(&format!("error: bad.jsonl: {cause}")), "{printed}");
        }
        assert_eq!(fs::read_to_string(project.path("bad.jsonl")).unwrap(), text);
    }
    assert!(project.expect(2, &["replay", "absent.jsonl"]).contains("absent.jsonl: cannot be read"));
    assert!(project.expect(2, &["replay", &flow("confirmed"), "--service", "audit"]).contains("no service `audit`"));
}

#[test]
fn a_body_that_violates_the_current_schema_fails_a_dry_run() {
    let project = project();
    let text = fs::read_to_string(flow("confirmed")).unwrap().replacen("\"quantity\":1", "\"quantity\":\"one\"", 1);
    let printed = project.expect(1, &["replay", &project.write("old.jsonl", &text), "--dry"]);
    assert!(printed.contains("orders.order_created.v1: data.lines.0.quantity: \"one\" is not of type"), "{printed}");
}

#[test]
fn a_service_that_fails_to_start_gives_exit_code_3() {
    let printed = project().expect(3, &["replay", &flow("confirmed")]);
    assert!(printed.contains("the sandbox did not start: orders ended with exit status: 1"), "{printed}");
}
