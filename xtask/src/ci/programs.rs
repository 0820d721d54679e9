//! Runs the test programs of `cargo test --workspace`, and times each.
//!
//! Cargo runs them one after the other, although most of them mainly wait for servers and timeouts. Here those run two at a time.

use std::cmp::Reverse;
use std::fmt;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::Value;

use crate::tree;

const DOC_TESTS: &str = "examples in the API documentation";

/// When a program runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    /// It calls Cargo, and would wait for the lock of another that does. It runs beside a light program.
    Compiling,
    /// It runs beside one other program.
    Light,
    /// It calls Cargo, and its browser needs both cores.
    Browser,
    /// It puts services under load and holds them to time limits, which fail beside another program. It must not call Cargo.
    Loaded,
}

/// The group of a program, and the number of its tests that run at once.
fn plan(program: &str) -> (Group, u8) {
    match program {
        "meshctl scaffold" | "rentals rentals" | DOC_TESTS => (Group::Compiling, 2),
        "meshctl dev" => (Group::Browser, 3),
        "acceptance e2e" | "mesh runtime" => (Group::Loaded, 4),
        "chaos sample" => (Group::Loaded, 2),
        "mesh kv" => (Group::Light, 10),
        "meshctl verbs" | "meshctl server" | "notifications mails" | "testkit servers" => (Group::Light, 6),
        "acceptance replay" | "meshctl any_project" | "meshctl observer" | "mesh lib" => (Group::Light, 3),
        _ => (Group::Light, 2),
    }
}

/// The programs that have not been started.
pub(super) struct Programs(Mutex<Vec<Program>>);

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

impl Programs {
    pub(super) fn build() -> anyhow::Result<Self> {
        let mut build =
            tree::cargo(&["test", "--workspace", "--locked", "--no-run", "--message-format=json-render-diagnostics"]);
        let messages = tree::output(build.stderr(Stdio::inherit()))?;
        let libraries = tree::output(Command::new("rustc").args(["--print", "target-libdir"]))?;
        let mut programs: Vec<_> =
            messages.lines().filter_map(|line| Program::from_message(line, libraries.trim())).collect();
        anyhow::ensure!(!programs.is_empty(), "Cargo named no test program");
        let command = tree::cargo(&["test", "--workspace", "--locked", "--no-fail-fast", "--doc"]);
        programs.push(Program { name: DOC_TESTS.to_owned(), command });
        // Those that wait the most come first, to run beside the compiler.
        programs.sort_by_key(|program| (Reverse(plan(&program.name).1), program.name.clone()));
        Ok(Self(Mutex::new(programs)))
    }

    /// Runs the remaining programs of these groups one after the other, also after one has failed. Several threads may share a
    /// group.
    pub(super) fn run(&self, groups: &[Group]) -> anyhow::Result<Vec<Ended>> {
        std::iter::from_fn(|| groups.iter().find_map(|group| self.take(*group))).map(Program::run).collect()
    }

    fn take(&self, group: Group) -> Option<Program> {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let next = waiting.iter().position(|program| plan(&program.name).0 == group)?;
        Some(waiting.remove(next))
    }
}

impl Program {
    /// The test program that one of Cargo's JSON messages announces, if any.
    fn from_message(line: &str, rust_libraries: &str) -> Option<Self> {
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
        command.current_dir(folder).arg(format!("--test-threads={}", plan(&name).1));
        // Cargo sets this too: the tests of a macro link the standard library dynamically.
        if kind == "proc-macro" {
            command.env("LD_LIBRARY_PATH", rust_libraries);
        }
        Some(Self { name, command })
    }

    fn run(self) -> anyhow::Result<Ended> {
        let Self { name, mut command } = self;
        println!("== {name}");
        let begun = Instant::now();
        // A file and not a pipe: a server that outlives a crashed test would keep a pipe open.
        let folder = testkit::scratch::dir("test-output")?;
        let path = folder.path().join("log");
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
        Program::from_message(&message.to_string(), "").map(|program| program.name)
    }

    #[test]
    fn every_test_program_is_found_and_no_other() {
        assert_eq!(name("path+file:///shop/crates/mesh#0.1.0", "test", true).as_deref(), Some("mesh runtime"));
        assert_eq!(name("path+file:///shop/crates/mesh#other@0.1.0", "lib", true).as_deref(), Some("other lib"));
        assert_eq!(name("path+file:///shop/crates/mesh#0.1.0", "bin", false), None);
    }
}
