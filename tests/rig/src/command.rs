//! Waits for a report of `meshctl`. A command gives a service two seconds to answer, and then reports what it knows without it.

use std::time::Duration;

use testkit::wait;
use tokio::process::Command;

const PATIENCE: Duration = Duration::from_secs(120);

/// Repeats a command until it prints `expected`. Returns its exit code, and its standard error followed by its standard output.
pub(crate) async fn until_printed(command: impl Fn() -> Command, expected: &str) -> (i32, String) {
    let printed = wait::until(expected, PATIENCE, || async {
        let output = command().output().await.unwrap();
        let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        if text.contains(expected) { Ok((output.status.code().unwrap(), text)) } else { Err(text) }
    });
    printed.await.unwrap()
}

/// The report of a command with `--json`, which follows any remarks.
pub(crate) fn json_in(printed: &str) -> serde_json::Value {
    serde_json::from_str(&printed[printed.find('{').unwrap()..]).unwrap()
}
