//! Follows the tutorial in each language, from the page itself. A code block's language says what the reader does with it:
//!
//! - `sh`: runs each line, which has to succeed.
//! - `console`: repeats the command until it prints the lines below it.
//! - `text`: reloads the address that is named above it, until the page has these lines.
//! - any other: changes, adds to, or after the word "Replace" replaces, the file that is named above it.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use testkit::wait;

use super::{Project, Run, checkout};

/// Only a failing test reaches it; a reload starts nine programs.
const TIMEOUT: Duration = Duration::from_secs(120);

struct Block<'a> {
    /// The last code span before the block: a file or an address.
    subject: &'a str,
    replaces: bool,
    language: &'a str,
    code: &'a str,
}

struct Reader<'a> {
    project: &'a Project,
    /// Set by `export MESH_STATE_DIR`.
    run: Option<Run<'a>>,
    trip_id: String,
}

#[tokio::test]
async fn the_tutorial_in_rust_works_as_written() {
    let (_parent, project, last) = follow("tutorial.md").await;
    project.replace("services/hotels/src/rooms.rs", "more.div_ceil(2)", "more / 2");
    has_lines(&project.run(101, &last), "a_party_of_five_is_booked_and_released ... FAILED\nbook-hotel … rooms")
        .unwrap();
}

#[tokio::test]
async fn the_tutorial_in_typescript_works_as_written() {
    let (_parent, project, last) = follow("tutorial-typescript.md").await;
    project.replace("hotels.ts", "Math.ceil", "Math.floor");
    has_lines(&project.run(1, &last), "rooms").unwrap();
}

#[tokio::test]
async fn the_tutorial_in_python_works_as_written() {
    let (_parent, project, last) = follow("tutorial-python.md").await;
    project.replace("services/hotels.py", "(trip.guests + 1)", "trip.guests");
    has_lines(&project.run(1, &last), "rooms").unwrap();
}

/// Returns the project, and the page's last command.
async fn follow(page: &str) -> (TempDir, Project, String) {
    let page = fs::read_to_string(checkout().join("docs").join(page)).unwrap();
    let blocks = blocks(page.split_once("\n## ").unwrap().1);
    let (init, folder) = blocks[0].code.trim().split_once("\ncd ").unwrap();
    let parent = tempfile::tempdir().unwrap();
    let project = Project::init(parent.path(), folder, init.strip_prefix(&format!("meshctl init {folder}")).unwrap());

    let mut reader = Reader { project: &project, run: None, trip_id: String::new() };
    for block in &blocks[1..] {
        reader.follow(block).await;
    }
    drop(reader);
    (parent, project, blocks.last().unwrap().code.to_owned())
}

fn blocks(page: &str) -> Vec<Block<'_>> {
    let parts: Vec<&str> = page.split("```").collect();
    let blocks = parts.chunks_exact(2).map(|pair| {
        let (language, code) = pair[1].split_once('\n').unwrap();
        let mut before = pair[0].rsplit('`').skip(1);
        let (subject, verb) = (before.next().unwrap_or_default(), before.next().unwrap_or_default());
        Block { subject, replaces: verb.ends_with("Replace "), language, code }
    });
    blocks.collect()
}

impl Reader<'_> {
    async fn follow(&mut self, &Block { subject, replaces, language, code }: &Block<'_>) {
        match language {
            "sh" => code.lines().for_each(|line| self.enter(line)),
            "console" => {
                let (line, expected) = code.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
                let printed = || String::from_utf8(self.command(line).output().unwrap().stdout).unwrap();
                wait::until(line, TIMEOUT, || async { has_lines(&printed(), expected) }).await.unwrap();
            }
            "text" => {
                let load = || String::from_utf8(self.command(&format!("curl {subject}")).output().unwrap().stdout);
                wait::until(subject, TIMEOUT, || async { has_lines(&load().unwrap(), code) }).await.unwrap();
            }
            "diff" => {
                let without = |sign: char| -> String {
                    code.split_inclusive('\n').filter(|line| !line.starts_with(sign)).map(|line| &line[1..]).collect()
                };
                self.project.replace(subject, &without('+'), &without('-'));
            }
            _ => {
                let path = self.project.0.join(subject);
                let before = if replaces { String::new() } else { fs::read_to_string(&path).unwrap_or_default() };
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(&path, before + code).unwrap();
            }
        }
    }

    fn enter(&mut self, line: &str) {
        if let Some(state) = line.strip_prefix("export MESH_STATE_DIR=") {
            self.run = Some(Run { project: self.project, state: self.project.0.join(state).display().to_string() });
            return;
        }
        let printed = super::expect_exit(0, &mut self.command(line));
        if line.starts_with("curl") {
            let reply: Value = printed.parse().unwrap();
            self.trip_id = reply["trip_id"].as_str().unwrap().to_owned();
        }
    }

    /// A line of the page, with this run's trip and addresses in it. Another test may have the usual ports.
    fn command(&self, line: &str) -> Command {
        let mut line = line.replace("TRIP_ID", &self.trip_id);
        let state = self.run.as_ref().map(|run| Path::new(&run.state));
        if line.contains("localhost") {
            let record: Value = fs::read_to_string(state.unwrap().join("dev.json")).unwrap().parse().unwrap();
            line = line.replace("http://localhost:8080", record["observer"]["http_url"].as_str().unwrap());
            line = line.replace("localhost:8081", record["services"]["trips"][0]["http_url"].as_str().unwrap());
        }
        let mut command = self.project.command("sh");
        command.arg("-c").arg(format!(r#"meshctl() {{ "$MESHCTL" "$@"; }}; {line}"#));
        command.envs(state.map(|state| ("MESH_STATE_DIR", state))).env("no_proxy", "127.0.0.1");
        command
    }
}

/// Checks that `output` has the expected text, in order. `…` and a line break match anything, and spaces are not counted.
fn has_lines(output: &str, expected: &str) -> Result<(), String> {
    let squeezed = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let all = squeezed(output);
    let mut rest = all.as_str();
    for part in expected.split(['…', '\n']).map(squeezed) {
        rest = rest.split_once(&part).ok_or_else(|| format!("no `{part}` in:\n{output}"))?.1;
    }
    Ok(())
}
