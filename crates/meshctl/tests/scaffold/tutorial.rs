//! Follows the tutorial in each language, from the page itself. A code block's language says what the reader does with it:
//!
//! - `sh`: runs each line, which has to succeed.
//! - `console`: repeats the command until it prints the lines below it.
//! - `text`: reloads the address that is named above it, until the page has these lines.
//! - `diff`: changes the file that is named above it. A line `@@` separates two changes.
//! - any other: replaces the saga in the file that is named above it.
//!
//! A paragraph that begins with languages in bold limits its block to those. "Undo your change" restores the file of the last
//! `diff`. Quoted code is only read.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rig::page::{Block, blocks, has_lines};
use rig::{Dev, checkout};
use sagamesh_testkit::wait;
use serde_json::Value;
use tempfile::TempDir;

use super::Generated;

/// Only a failing test reaches it; a reload starts nine programs.
const TIMEOUT: Duration = Duration::from_secs(120);

struct Reader<'a> {
    project: &'a Generated,
    /// Set by `export MESH_STATE_DIR`.
    run: Option<Dev>,
    trip_id: String,
    /// The file of the last `diff`, and its text before that.
    changed: Option<(PathBuf, String)>,
}

#[tokio::test]
async fn the_tutorial_in_rust_works_as_written() {
    let (_parent, project) = init("rust");
    follow(&project, "**Rust**").await;
}

#[tokio::test]
async fn the_tutorial_in_typescript_works_as_written() {
    let (_parent, project) = init("typescript");
    follow(&project, "**TypeScript**").await;
}

#[tokio::test]
async fn the_tutorial_in_python_works_as_written() {
    let (_parent, project) = init("python");
    follow(&project, "**Python**").await;
}

/// Does what the page's first block says.
fn init(language: &str) -> (TempDir, Generated) {
    let parent = tempfile::tempdir().unwrap();
    let project = Generated::init(parent.path(), "holiday", &format!("--language {language}"));
    (parent, project)
}

/// Follows the rest of the page, as a reader of the language with this label.
async fn follow(project: &Generated, label: &str) {
    let page = fs::read_to_string(checkout("docs/tutorial.md")).unwrap();
    let blocks = blocks(&page);
    assert_eq!(blocks[0].code, "meshctl init holiday --language python    # or typescript, or rust\ncd holiday\n");

    let mut reader = Reader { project, run: None, trip_id: String::new(), changed: None };
    // The second block is a diagram.
    for block in &blocks[2..] {
        if block.follows_an_undo() {
            let (path, text) = reader.changed.take().unwrap();
            fs::write(path, text).unwrap();
        }
        let paragraph = block.introduction();
        let is_for_others = paragraph.starts_with("**") && !paragraph.contains(label);
        if !block.is_quote() && !is_for_others {
            reader.follow(block).await;
        }
    }
}

impl Reader<'_> {
    async fn follow(&mut self, block: &Block<'_>) {
        let &Block { subject, language, code, .. } = block;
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
            "diff" => self.change(block),
            _ => self.replace_saga(subject, code),
        }
    }

    fn change(&mut self, diff: &Block<'_>) {
        let text = self.project.read(diff.subject);
        self.project.write(diff.subject, &diff.patch(&text));
        self.changed = Some((self.project.root.join(diff.subject), text));
    }

    /// The old saga begins with the same line as the new one. It ends with the file, or at the `if` that runs the program.
    fn replace_saga(&self, file: &str, code: &str) {
        let text = self.project.read(file);
        let rest = &text[text.find(code.lines().next().unwrap()).unwrap()..];
        let old = rest.split_once("\nif ").map_or(rest, |(saga, _)| saga);
        self.project.replace_first(file, old, code);
    }

    fn enter(&mut self, line: &str) {
        if let Some(state) = line.strip_prefix("export MESH_STATE_DIR=") {
            self.run = Some(Dev::in_directory(self.project, self.project.root.join(state)));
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
        if line.contains("localhost") {
            let run = self.run.as_ref().unwrap();
            line = line.replace("http://localhost:8080", &run.observer().http_url);
            line = line.replace("localhost:8081", &run.url("trips", ""));
        }
        let mut command = self.project.command("sh");
        command.arg("-c").arg(format!(r#"meshctl() {{ "$MESHCTL" "$@"; }}; {line}"#));
        command.envs(self.run.as_ref().map(|run| ("MESH_STATE_DIR", &run.state))).env("no_proxy", "127.0.0.1");
        command
    }
}
