//! `meshctl` as `cargo install` leaves it: one program, with no checkout, no services beside it and no Cargo.

use std::process::Command;

#[test]
fn the_program_alone_runs_the_demo_in_an_empty_folder() {
    let (bin, empty) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let program = bin.path().join("meshctl");
    std::fs::copy(env!("CARGO_BIN_EXE_meshctl"), &program).unwrap();

    let output = Command::new(program).arg("demo").current_dir(&empty).env("CARGO", "false").output().unwrap();

    let (printed, said) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{printed}{said}");
    assert!(printed.contains("All 4 orders ended right"), "{printed}");
    assert!(said.contains("taking the shop"), "{said}");
    assert_eq!(empty.path().read_dir().unwrap().count(), 0);
}
