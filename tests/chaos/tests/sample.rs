//! Smoke tests of the `chaos` binary: a few seeds, and a cluster.

use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

/// Seeds whose schedules kill, cut and pause, and take little time.
const SEEDS: &str = "1..3";

/// The suites take turns. On an overloaded machine every handler is slow, and slow handlers form no batches.
static MACHINE: Mutex<()> = Mutex::new(());

/// Runs a suite that must pass, and returns its report.
fn suite(out: &Path, arguments: &[&str]) -> Value {
    let _turn = MACHINE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut chaos = Command::new(env!("CARGO_BIN_EXE_chaos"));
    let run = chaos.args(arguments).args(["--minimise", "false", "--out"]).arg(out).output().unwrap();
    let stdout = String::from_utf8_lossy(&run.stdout);
    assert_eq!(run.status.code(), Some(0), "{stdout}{}", String::from_utf8_lossy(&run.stderr));
    serde_json::from_slice(&std::fs::read(out.join("chaos-report.json")).unwrap()).unwrap()
}

#[test]
fn a_few_seeded_runs_keep_every_guarantee() {
    let out = sagamesh_testkit::scratch::dir("chaos-sample").unwrap();
    let report = suite(out.path(), &["random", "--seeds", SEEDS, "--application", "rust"]);
    assert_eq!((&report["runs"], &report["failed"]), (&2.into(), &0.into()));
    // These have a reason instead of a count.
    assert_eq!(Vec::from_iter(report["unchecked"].as_object().unwrap().keys()), ["observer", "replicas"]);
    let looked = report["invariants"].as_object().unwrap();
    let of_every_run = "money stock books orders ends answers outbox settlement sequence causality bounded processes";
    assert!(of_every_run.split(' ').all(|check| looked.contains_key(check)), "{looked:?}");
    assert!(looked.values().all(|items| items.as_u64() > Some(0)), "{looked:?}");
    let page = std::fs::read_to_string(out.path().join("chaos-report.html")).unwrap();
    assert!(page.contains("2 runs, 0 failed"), "{page}");
}

/// This seed kills programs and a sidecar, pauses a program, and restarts PostgreSQL.
#[test]
fn the_shops_on_the_libraries_conserve_money_in_batches() {
    let out = sagamesh_testkit::scratch::dir("chaos-libraries").unwrap();
    let report =
        suite(out.path(), &["random", "--seeds", "3..4", "--application", "python", "--application", "typescript"]);
    assert_eq!((&report["runs"], &report["failed"]), (&2.into(), &0.into()));
    for check in ["money", "ends", "outbox", "once", "order", "batches"] {
        assert!(report["invariants"][check].as_u64() > Some(0), "{check}");
    }
}

/// The cluster must survive a killed leader, and a node with a damaged store.
#[test]
fn a_cluster_survives_one_killed_or_damaged_node() {
    let out = sagamesh_testkit::scratch::dir("chaos-cluster").unwrap();
    let faults = ["leading node is killed", "loses the end of its store"];
    let only = faults.iter().flat_map(|fault| ["--only", fault]);
    let arguments = ["--profile", "full", "--jobs", "2", "sweep"].into_iter().chain(only).collect::<Vec<_>>();
    let report = suite(out.path(), &arguments);
    assert_eq!((&report["runs"], &report["failed"]), (&2.into(), &0.into()));
    // Each of the three nodes was checked once for its counts, and once for every message.
    let messages = report["outcomes"].as_array().unwrap().iter().map(|run| run["messages"].as_u64().unwrap());
    assert_eq!(report["invariants"]["replicas"], 2 * 3);
    assert_eq!(report["invariants"]["histories"], 3 * messages.sum::<u64>());
}

/// This seed selects the schedule in which PostgreSQL crashes because it has no room for its WAL. The shop has an older
/// project's settings.
#[test]
fn everything_runs_a_sample_of_one_set() {
    let out = sagamesh_testkit::scratch::dir("chaos-set").unwrap();
    let report = suite(
        out.path(),
        &["everything", "--only", "disks", "--sample", "1", "--seeds", "26..27", "--key-order=false"],
    );
    assert_eq!((&report["runs"], &report["failed"]), (&1.into(), &0.into()));
    let [run] = &report["outcomes"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(run["schedule"]["name"], "the log of PostgreSQL has no room: payments");
    // Requests during the outage were answered with 503.
    assert!(run["answers"]["503"].as_u64() > Some(0), "{}", run["answers"]);
}

#[test]
fn invalid_arguments_exit_with_2() {
    for wrong in
        [&["random"][..], &["random", "--seeds", "3..3"], &["pray"], &["rerun"], &["everything", "--only", "luck"]]
    {
        let status = Command::new(env!("CARGO_BIN_EXE_chaos")).args(wrong).output().unwrap().status;
        assert_eq!(status.code(), Some(2), "{wrong:?}");
    }
}
