//! Runs the test programs of `cargo test --workspace` side by side.
//!
//! Cargo runs them one after the other, and most of them spend much of their time waiting for servers and timeouts.

use std::fmt;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::Value;

use crate::tree;

/// How many programs run at once. With more, tests with time limits fail on two cores.
const SIDE_BY_SIDE: usize = 2;

/// The slowest programs, each with its number of test threads. They start first, so that none runs alone at the end.
const LONGEST: [(&str, u8); 8] = [
    ("acceptance e2e", 4),
    ("mesh runtime", 4),
    ("acceptance replay", 3),
    ("meshctl scaffold", 2),
    ("meshctl dev", 3),
    ("chaos sample", 2),
    ("mesh kv", 6),
    ("meshctl verbs", 3),
];

struct Program {
    /// The package and the target.
    name: String,
    command: Command,
}

/// How one test program ended.
pub(super) struct Ended {
    name: String,
    pub(super) passed: bool,
    pub(super) took: Duration,
    pub(super) output: String,
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>7.1} s  {}{}", self.took.as_secs_f64(), self.name, if self.passed { "" } else { ": FAILED" })
    }
}

/// Builds and runs all programs, also after one has failed. Prints the output of each when it ends.
pub(super) fn run_all() -> anyhow::Result<Vec<Ended>> {
    let mut build =
        tree::cargo(&["test", "--workspace", "--locked", "--no-run", "--message-format=json-render-diagnostics"]);
    let messages = tree::output(build.stderr(Stdio::inherit()))?;
    let mut programs: Vec<_> = messages.lines().filter_map(Program::from_message).collect();
    anyhow::ensure!(!programs.is_empty(), "Cargo named no test program");
    let command = tree::cargo(&["test", "--workspace", "--locked", "--no-fail-fast", "--doc"]);
    programs.insert(0, Program { name: "examples in the API documentation".to_owned(), command });
    programs.sort_by_key(|program| LONGEST.iter().position(|(name, _)| *name == program.name).unwrap_or(LONGEST.len()));

    let waiting = Mutex::new(programs.into_iter());
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    std::thread::scope(|scope| {
        let work = || std::iter::from_fn(next).map(Program::run).collect::<Vec<_>>();
        let workers: Vec<_> = (0..SIDE_BY_SIDE).map(|_| scope.spawn(work)).collect();
        let panicked = |_| vec![Err(anyhow::anyhow!("the thread that ran a test program panicked"))];
        workers.into_iter().flat_map(|worker| worker.join().unwrap_or_else(panicked)).collect()
    })
}

impl Program {
    /// The test program that one of Cargo's JSON messages announces, if any.
    fn from_message(line: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(line).ok()?;
        let executable = message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
        let folder = Path::new(message["manifest_path"].as_str()?).parent()?;
        // A package id ends in `#NAME@VERSION`, or in `FOLDER#VERSION` when the folder has the package's name.
        let id = message["package_id"].as_str()?;
        let package = match id.rsplit_once('#')?.1.split_once('@') {
            Some((name, _)) => name,
            None => folder.file_name()?.to_str()?,
        };
        let kind = message["target"]["kind"][0].as_str()?;
        let name = format!("{package} {}", if kind == "test" { message["target"]["name"].as_str()? } else { kind });
        let mut command = Command::new(executable);
        command.current_dir(folder);
        if let Some((_, threads)) = LONGEST.iter().find(|(longest, _)| *longest == name) {
            command.arg(format!("--test-threads={threads}"));
        }
        Some(Self { name, command })
    }

    fn run(self) -> anyhow::Result<Ended> {
        let Self { name, mut command } = self;
        let begun = Instant::now();
        // A file and not a pipe: a server that outlives a crashed test would keep a pipe open.
        let path = tree::target().join(format!("tmp/{name}.log"));
        let log = File::create(&path).with_context(|| format!("cannot write {}", path.display()))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let passed = command.status().with_context(|| format!("cannot run the tests of {name}"))?.success();
        let output = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
        let ended = Ended { name, passed, took: begun.elapsed(), output };
        println!("== {}\n{}", ended.to_string().trim_start(), ended.output);
        Ok(ended)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn name(id: &str, kind: &str, is_test: bool) -> Option<String> {
        let message = json!({
            "package_id": id, "manifest_path": "/shop/crates/mesh/Cargo.toml", "executable": "/shop/target/program",
            "target": { "kind": [kind], "name": "runtime" }, "profile": { "test": is_test },
        });
        Program::from_message(&message.to_string()).map(|program| program.name)
    }

    #[test]
    fn only_test_programs_are_found_in_cargo_messages() {
        assert_eq!(name("path+file:///shop/crates/mesh#0.1.0", "test", true).as_deref(), Some("mesh runtime"));
        assert_eq!(name("path+file:///shop/crates/mesh#other@0.1.0", "lib", true).as_deref(), Some("other lib"));
        assert_eq!(name("path+file:///shop/crates/mesh#0.1.0", "bin", false), None);
    }
}
