//! Compares the generated parts of the docs with the definitions in the code, and rewrites them when `BLESS` is set (`cargo
//! xtask schemas`).

#![expect(clippy::expect_used, clippy::panic, reason = "a panic in a test helper fails the test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use clap::{Args, Command, CommandFactory};
use mesh::telemetry::metrics::{Kind, definitions};

/// Only builds with fail-points read this variable; the page names it by hand.
const FAILPOINTS: &str = "MESH_FAILPOINT";

#[test]
fn documented_service_variables_match_the_command_line() {
    let service = mesh::config::Arguments::augment_args(Command::new("service"));
    assert_block("docs/configuration.md", "service", &variables(&service));
}

#[test]
fn documented_meshctl_variables_match_the_command_line() {
    assert_block("docs/configuration.md", "meshctl", &variables(&meshctl::cli::Cli::command()));
}

#[test]
fn documented_metrics_match_their_definitions() {
    let mut table = "| metric | kind | labels | meaning |\n|---|---|---|---|\n".to_owned();
    for metric in definitions() {
        let kind = match metric.kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        let labels: Vec<String> = metric.labels.iter().map(|label| format!("`{label}`")).collect();
        table.push_str(&format!("| `{}` | {kind} | {} | {} |\n", metric.name, labels.join(", "), cell(metric.help)));
    }
    assert_block("docs/metrics.md", "metrics", &table);
}

#[test]
fn documented_exit_codes_match_the_help() {
    assert_block("docs/errors.md", "meshctl", &format!("```text\n{}\n```\n", meshctl::outcome::EXIT_CODES));
    let document = read(&root().join("docs/errors.md"));
    let source = read(&root().join("crates/mesh/src/runtime/cli.rs"));
    let help_line =
        source.lines().find(|line| line.starts_with("Exit codes: ")).expect("the exit codes in a service's --help");
    assert!(document.contains(help_line), "docs/errors.md does not quote {help_line:?}");
}

/// `Finding` is private to `meshctl`, and a doc comment cannot be read at run time, so the table comes from the source.
#[test]
fn documented_findings_match_their_doc_comments() {
    let source = read(&root().join("crates/meshctl/src/commands/doctor/finding.rs"));
    let (_, variants) = source.split_once("enum Finding {\n").expect("the findings of `doctor`");
    let mut table = "| finding | meaning |\n|---|---|\n".to_owned();
    let mut meaning = String::new();
    for line in variants.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            meaning.push_str(comment);
        } else if let Some(variant) = line.strip_suffix(',') {
            table.push_str(&format!("| `{}` | {} |\n", snake_case(variant), cell(&meaning)));
            meaning.clear();
        }
    }
    assert_block("docs/errors.md", "findings", &table);
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for (at, letter) in name.char_indices() {
        if letter.is_uppercase() && at > 0 {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}

/// A table row for each flag of a command or its subcommands that is also an environment variable.
fn variables(command: &Command) -> String {
    let mut rows = Vec::new();
    collect_variables(command, &mut rows);
    format!("| variable | flag | meaning |\n|---|---|---|\n{}", rows.concat())
}

fn collect_variables(command: &Command, rows: &mut Vec<String>) {
    for argument in command.get_arguments() {
        let Some(variable) = argument.get_env().map(|name| name.to_string_lossy()) else { continue };
        if variable == FAILPOINTS {
            continue;
        }
        let flag = argument.get_long().expect("a variable is also a flag");
        let value = argument.get_value_names().unwrap_or_default().join(" ");
        let help = argument.get_long_help().or_else(|| argument.get_help()).map(ToString::to_string);
        let meaning = cell(&help.expect("a flag says what it means"));
        let row = format!("| `{variable}` | `--{flag} {value}` | {meaning} |\n");
        if !rows.contains(&row) {
            rows.push(row);
        }
    }
    command.get_subcommands().for_each(|subcommand| collect_variables(subcommand, rows));
}

fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

/// Compares the part of a document between `<!-- generated: name -->` and `<!-- end -->` with what it should be.
fn assert_block(document: &str, name: &str, generated: &str) {
    // Two tests may rewrite blocks of the same document.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let path = root().join(document);
    let text = read(&path);
    let begin = format!("<!-- generated: {name} -->\n");
    let start = text.find(&begin).map(|at| at + begin.len()).unwrap_or_else(|| panic!("{document} lacks {begin}"));
    let end = start + text[start..].find("<!-- end -->").unwrap_or_else(|| panic!("{document} lacks an end"));
    if text[start..end] == *generated {
        return;
    }
    assert!(
        std::env::var_os("BLESS").is_some(),
        "{document} is not as generated: run `cargo xtask schemas`\n{generated}"
    );
    fs::write(&path, format!("{}{generated}{}", &text[..start], &text[end..])).expect("a document that can be written");
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
