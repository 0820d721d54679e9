//! The smallest useful suite: a few seeds and a cluster, through the program as people call it.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// Seeds whose schedules kill, cut and pause, and take little time.
const SEEDS: &str = "1..3";

/// Runs a suite that has to keep every promise; its report.
fn suite(out: &Path, arguments: &[&str]) -> Value {
    let mut chaos = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let run = chaos.args(arguments).args(["--minimise", "false", "--out"]).arg(out).output().unwrap();
    let said = String::from_utf8_lossy(&run.stdout);
    assert_eq!(run.status.code(), Some(0), "{said}{}", String::from_utf8_lossy(&run.stderr));
    serde_json::from_slice(&std::fs::read(out.join("chaos-report.json")).unwrap()).unwrap()
}

#[test]
fn a_few_seeded_runs_keep_every_promise() {
    let out = testkit::scratch::dir("chaos-sample").unwrap();
    let report = suite(out.path(), &["random", "--seeds", SEEDS]);
    assert_eq!((&report["runs"], &report["failed"]), (&2.into(), &0.into()));
    // I15 and I16 have a reason instead of a check.
    let looked = report["invariants"].as_object().unwrap();
    assert_eq!(looked.len(), 15, "{looked:?}");
    assert!(looked.values().all(|items| items.as_u64() > Some(0)), "{looked:?}");
    let page = std::fs::read_to_string(out.path().join("chaos-report.html")).unwrap();
    assert!(page.contains("2 runs, 0 failed"), "{page}");
}

/// What a cluster is for: a leader that dies, and a node with a damaged store.
#[test]
fn of_three_nats_servers_one_may_die_or_be_damaged() {
    let out = testkit::scratch::dir("chaos-cluster").unwrap();
    let faults = ["leading node is killed", "loses the end of its store"];
    let only = faults.iter().flat_map(|fault| ["--only", fault]);
    let arguments = ["--profile", "full", "--jobs", "2", "sweep"].into_iter().chain(only).collect::<Vec<_>>();
    let report = suite(out.path(), &arguments);
    assert_eq!((&report["runs"], &report["failed"]), (&2.into(), &0.into()));
    // Each of three nodes has told its numbers, and shown every message.
    let messages = report["outcomes"].as_array().unwrap().iter().map(|run| run["messages"].as_u64().unwrap());
    assert_eq!(report["invariants"]["I16"], messages.map(|messages| 3 * (1 + messages)).sum::<u64>());
}

/// One schedule of a set, the one that this seed chooses: PostgreSQL dies because its log has no room.
#[test]
fn a_sample_of_a_set_is_run_by_the_command_for_all_of_them() {
    let out = testkit::scratch::dir("chaos-set").unwrap();
    let report = suite(out.path(), &["everything", "--only", "disks", "--sample", "1", "--seeds", "26..27"]);
    assert_eq!((&report["runs"], &report["failed"]), (&1.into(), &0.into()));
    let [run] = &report["outcomes"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(run["schedule"]["name"], "the log of PostgreSQL has no room: payments");
    // Whoever asked meanwhile was told that it could not be done now.
    assert!(run["answers"]["503"].as_u64() > Some(0), "{}", run["answers"]);
}

#[test]
fn what_cannot_be_run_ends_with_2() {
    for wrong in
        [&["random"][..], &["random", "--seeds", "3..3"], &["pray"], &["rerun"], &["everything", "--only", "luck"]]
    {
        let status = Command::new(env!("CARGO_BIN_EXE_chaos")).args(wrong).output().unwrap().status;
        assert_eq!(status.code(), Some(2), "{wrong:?}");
    }
}
