//! Input that cannot be replayed is rejected with its cause, before anything starts.

use std::fs;

use rig::Project;

use crate::project::{flow, of_services};

/// A project whose one service would fail any replay that got as far as starting it.
fn project() -> Project {
    of_services("events", "nats", "[services.orders]\ncommand = [\"false\"]\ndatabase = false\n")
}

#[tokio::test]
async fn an_invalid_file_exits_with_2_and_is_not_modified() {
    let project = project();
    let good = fs::read_to_string(flow("confirmed")).unwrap();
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
            good.replacen('\n', &format!("\n{{\"kind\":\"{}\"}}\n", "x".repeat(2 << 20)), 1),
            "line 2: it is longer than the limit".to_owned(),
        ),
    ];
    for (text, cause) in cases {
        project.write("bad.jsonl", &text);
        for flag in ["--dry", "--update"] {
            let printed = project.expect(2, &["replay", "bad.jsonl", flag]).await.printed();
            assert!(printed.starts_with(&format!("error: bad.jsonl: {cause}")), "{printed}");
        }
        assert_eq!(project.read("bad.jsonl"), text);
    }
    project.expect(2, "replay absent.jsonl").await.assert_printed("absent.jsonl: cannot be read");
    project.expect(2, &["replay", &flow("confirmed"), "--service", "audit"]).await.assert_printed("no service `audit`");
}

#[tokio::test]
async fn a_body_that_violates_the_current_schema_fails_a_dry_run() {
    let project = project();
    let text = fs::read_to_string(flow("confirmed")).unwrap().replacen("\"quantity\":1", "\"quantity\":\"one\"", 1);
    project.write("old.jsonl", &text);
    let ran = project.expect(1, "replay old.jsonl --dry").await;
    ran.assert_printed("orders.order_created.v1: data.lines.0.quantity: \"one\" is not of type");
}

#[tokio::test]
async fn a_service_that_fails_to_start_gives_exit_code_3() {
    let ran = project().expect(3, &["replay", &flow("confirmed")]).await;
    ran.assert_printed("the sandbox did not start: orders ended with exit status: 1");
}
