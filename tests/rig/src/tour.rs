//! Does what the tour and the README say about the shop. A code block's language says what the reader does with it:
//!
//! - `sh`: runs each line.
//! - `console`: repeats each command until it prints the lines below it.
//! - `diff`: changes the file that is named above it, until the page says "Undo your change".
//! - `python` and `sql`: saves the block as the file that is named above it.
//!
//! A command has to succeed, unless it ends with `# exits with 1`. Other blocks are only read.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use sagamesh_testkit::wait;
use tokio::process::Command;

use crate::page::{Block, first_id, has_lines};
use crate::{Dev, Project, checkout, expect, run};

/// Only a failing test reaches it; a command may have to compile a service first.
const TIMEOUT: Duration = Duration::from_mins(10);
/// The files that the pages' commands write into the checkout.
const CAPTURES: [&str; 2] = ["refund.jsonl", "failed_order.jsonl"];

/// Somebody who follows a page, beginning in the root of this checkout. Dropping it leaves the checkout as it was.
#[derive(Debug)]
pub struct Reader {
    /// The shop's run, whose root is the reader's working directory.
    pub dev: Dev,
    order_id: String,
    /// The file of the last `diff`, and its text before that.
    changed: Option<(PathBuf, String)>,
}

impl Reader {
    /// A reader who has started nothing yet.
    pub fn in_the_checkout() -> Self {
        Self { dev: Dev::new(&Project::at(checkout(""))), order_id: String::new(), changed: None }
    }

    /// Follows these blocks, in order.
    pub async fn follow(&mut self, blocks: &[Block<'_>]) {
        for block in blocks {
            if block.follows_an_undo() {
                self.undo();
            }
            match block.language {
                "sh" => {
                    for line in block.code.lines() {
                        self.enter(line).await;
                    }
                }
                "console" => {
                    for command in block.code.strip_prefix("$ ").unwrap().split("\n$ ") {
                        let (line, expected) = command.split_once('\n').unwrap_or((command, ""));
                        self.until_printed(line, expected).await;
                    }
                }
                "diff" => {
                    let text = self.dev.read(block.subject);
                    self.dev.write(block.subject, &block.patch(&text));
                    self.changed = Some((self.dev.root.join(block.subject), text));
                }
                "python" | "sql" => self.dev.write(block.subject, block.code),
                _ => {}
            }
        }
    }

    fn undo(&mut self) {
        if let Some((file, text)) = self.changed.take() {
            fs::write(file, text).unwrap();
        }
    }

    /// Runs a line once, and returns its standard output.
    pub async fn enter(&mut self, line: &str) -> String {
        let printed = expect(exit_code(line), self.command(line)).await.out;
        if let Some((_, rest)) = line.split_once("&& cd ") {
            self.dev.project.root.push(rest.split(' ').next().unwrap());
        }
        printed
    }

    async fn until_printed(&mut self, line: &str, expected: &str) {
        let printed = wait::until(line, TIMEOUT, || async {
            let ran = run(self.command(line)).await;
            has_lines(&ran.out, expected).map_err(|missing| missing + &ran.err)?;
            if ran.code == exit_code(line) { Ok(ran.out) } else { Err(ran.printed()) }
        });
        let printed = printed.await.unwrap();
        if line.starts_with("cargo shop order") {
            self.order_id = first_id(&printed).unwrap().to_string();
        }
    }

    /// Both `cargo mesh` and `meshctl` stand for the `meshctl` under test, and `cargo shop` for the program that was last built.
    fn command(&self, line: &str) -> Command {
        let line = line.replace("ORDER_ID", &self.order_id).replacen("cargo mesh ", "meshctl ", 1);
        let mut command = self.dev.command("sh");
        let (program, line) = match line.strip_prefix("cargo shop ") {
            Some(arguments) => (self.dev.shop().meshctl, format!("meshctl {arguments}")),
            None => (self.dev.meshctl.clone(), line),
        };
        command.arg("-c").arg(format!(r#"meshctl() {{ "$0" "$@"; }}; {line}"#)).arg(program);
        command
    }
}

fn exit_code(line: &str) -> i32 {
    i32::from(line.ends_with("# exits with 1"))
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.undo();
        for capture in CAPTURES {
            let _ = fs::remove_file(checkout(capture));
        }
    }
}
