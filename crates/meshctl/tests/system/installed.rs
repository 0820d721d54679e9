//! Runs `meshctl` as `cargo install` leaves it: one binary, with no checkout, no service binaries and no Cargo.

use std::process::Command;

#[test]
fn the_standalone_binary_runs_the_demo_in_an_empty_folder() {
    let (bin, empty) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let program = bin.path().join("meshctl");
    // A file that is open for writing cannot be run. If this process wrote the copy, a child that another test is just
    // starting could still hold it open.
    assert!(Command::new("cp").arg(env!("CARGO_BIN_EXE_meshctl")).arg(&program).status().unwrap().success());

    let output = Command::new(program).arg("demo").current_dir(&empty).env("CARGO", "false").output().unwrap();

    let (printed, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{printed}{stderr}");
    assert!(printed.contains("All 4 orders ended right"), "{printed}");
    assert!(stderr.contains("using the example shop"), "{stderr}");
    assert_eq!(empty.path().read_dir().unwrap().count(), 0);
}
