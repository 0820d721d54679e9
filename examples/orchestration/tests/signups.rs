//! Runs the example's demo, which also captures and replays its last flow.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::path::Path;
use std::process::Command;

use serde_json::Value;

fn meshctl(line: &str) -> String {
    let program = Path::new(env!("CARGO_BIN_EXE_orchestration")).with_file_name("meshctl");
    assert!(program.is_file(), "run `cargo build --workspace --bin meshctl` first");
    let output = Command::new(program).args(line.split(' ')).output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{line}: {printed}{}", String::from_utf8_lossy(&output.stderr));
    printed
}

#[test]
fn three_services_are_asked_in_turn_and_compensated_in_reverse() {
    for check in ["sync --check --no-build", "contracts check", "graph --check"] {
        meshctl(check);
    }
    let demo: Value = serde_json::from_str(&meshctl("demo --json --no-build")).unwrap();
    // Every second event is a participant's answer, and the last is the outcome.
    let answers = demo["requests"].as_array().unwrap().iter().map(|request| {
        let events = request["timeline"]["facts"].as_array().unwrap();
        let shown = events.iter().skip(2).step_by(2).chain(events.last());
        Vec::from_iter(shown.map(|event| event["type"].as_str().unwrap().split('.').nth(1).unwrap())).join(" ")
    });
    let expected = [
        "domain_registered mailboxes_created site_created signup_completed",
        "domain_refused signup_failed",
        "domain_registered mailboxes_refused domain_released signup_failed",
        "domain_registered mailboxes_created site_refused mailboxes_deleted domain_released signup_failed",
    ];
    assert_eq!(Vec::from_iter(answers), expected);
    meshctl("explore --races --strict --no-build");
}
