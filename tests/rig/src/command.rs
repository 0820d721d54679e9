//! Runs a command to its end, once or until it prints a text.

use std::path::PathBuf;

use sagamesh_testkit::wait;
use serde_json::Value;
use tokio::process::Command;

use crate::PATIENCE;

/// The `meshctl` under test.
///
/// Cargo builds and names only the programs of the test's own package. The examples have no `meshctl`, so they use the one that
/// was last built in the workspace.
pub fn meshctl_program() -> PathBuf {
    let own = ["CARGO_BIN_EXE_meshctl", "CARGO_BIN_EXE_meshctl-under-test"].into_iter().find_map(std::env::var_os);
    own.map_or_else(|| last_built("meshctl"), PathBuf::from)
}

/// A program of another package, as it was last built in the workspace.
pub fn last_built(name: &str) -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let found = test.ancestors().map(|folder| folder.join(name)).find(|program| program.is_file());
    found.unwrap_or_else(|| panic!("run `cargo build --workspace --bin {name}` first"))
}

/// A command's arguments: either a line that is split at its spaces, or a list.
pub trait Arguments {
    /// The single arguments.
    fn words(&self) -> Vec<&str>;
}

impl Arguments for str {
    fn words(&self) -> Vec<&str> {
        self.split(' ').collect()
    }
}

impl Arguments for String {
    fn words(&self) -> Vec<&str> {
        self.as_str().words()
    }
}

impl<const N: usize> Arguments for [&str; N] {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl Arguments for [&str] {
    fn words(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl Arguments for Vec<&str> {
    fn words(&self) -> Vec<&str> {
        self.clone()
    }
}

impl<T: Arguments + ?Sized> Arguments for &T {
    fn words(&self) -> Vec<&str> {
        T::words(self)
    }
}

/// A command that has ended.
#[derive(Debug)]
pub struct Ran {
    /// Its exit code.
    pub code: i32,
    /// Its standard output.
    pub out: String,
    /// Its standard error.
    pub err: String,
}

impl Ran {
    /// The standard output, followed by the standard error.
    pub fn printed(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    /// Checks that the command has printed a text, on either output.
    #[track_caller]
    pub fn assert_printed(&self, text: &str) {
        assert!(self.printed().contains(text), "no `{text}` in:\n{}", self.printed());
    }
}

/// Runs a command, whatever its exit code.
pub async fn run(mut command: Command) -> Ran {
    let output = command.output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Ran { code: output.status.code().unwrap(), out: text(output.stdout), err: text(output.stderr) }
}

/// Runs a command that has to exit with `code`.
pub async fn expect(code: i32, command: Command) -> Ran {
    let shown = format!("{:?}", Vec::from_iter(command.as_std().get_args()));
    let ran = run(command).await;
    assert_eq!(ran.code, code, "{shown}:\n{}", ran.printed());
    ran
}

/// Repeats a command until it prints `expected`. Returns its exit code, and its standard error followed by its standard output.
///
/// `meshctl` gives a service two seconds to answer, and then reports what it knows without it. So one run proves little.
pub async fn until_printed(command: impl Fn() -> Command, expected: &str) -> (i32, String) {
    let printed = wait::until(expected, PATIENCE, || async {
        let ran = run(command()).await;
        let text = ran.err + &ran.out;
        if text.contains(expected) { Ok((ran.code, text)) } else { Err(text) }
    });
    printed.await.unwrap()
}

/// The report of a command with `--json`, which follows any remarks.
pub fn json_in(printed: &str) -> Value {
    serde_json::from_str(&printed[printed.find('{').unwrap()..]).unwrap()
}
