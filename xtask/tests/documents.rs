//! Compares the generated parts of the docs with the definitions in the code, and rewrites them when `BLESS` is set (`cargo
//! xtask schemas`).

#![expect(clippy::expect_used, clippy::panic, reason = "a panic in a test helper fails the test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use clap::{Args, Command, CommandFactory};
use project::contracts::files::ContractFiles;
use sagamesh::telemetry::metrics::{Kind, definitions};
use serde_json::{Value, json};

/// Only builds with fail-points read this variable; the page names it by hand.
const FAILPOINTS: &str = "MESH_FAILPOINT";

/// The variables that every deployment of a service sets. They have a table of their own.
const BASIC: [&str; 4] = ["MESH_DATABASE_URL", "MESH_NATS_URL", "MESH_NATS_CREDS", "MESH_LISTEN"];

#[test]
fn documented_service_variables_match_the_command_line() {
    let service = sagamesh::config::Arguments::augment_args(Command::new("service"));
    assert_block("docs/configuration.md", "basic", &variables(&service, |name| BASIC.contains(&name)));
    assert_block("docs/configuration.md", "service", &variables(&service, |name| !BASIC.contains(&name)));
}

#[test]
fn documented_sidecar_variables_match_the_help() {
    let help = read(&root().join("crates/sidecar/src/help.txt"));
    let variables = help.split("\n\n").find(|section| section.starts_with("Variables")).expect("the variables");
    assert_block("docs/configuration.md", "sidecar", &format!("```text\n{variables}\n```\n"));
}

#[test]
fn every_key_of_subscribers_toml_is_documented() {
    let parsers = ["subscribers.rs", "subscribers/library.rs", "subscribers/roles.rs"];
    for parser in parsers {
        assert_names_fields("docs/subscribers-toml.md", &format!("crates/sidecar/src/{parser}"));
    }
}

#[test]
fn every_field_of_a_capture_is_documented() {
    assert_names_fields("docs/capture-format.md", "crates/capture/src/file/line.rs");
    assert_names_fields("docs/capture-format.md", "crates/capture/src/capture.rs");
}

/// Checks that the document's code spans name each field of the structs that `source` reads from a user's file. Those are the structs
/// that refuse unknown fields.
fn assert_names_fields(document: &str, source: &str) {
    let text = read(&root().join(document));
    let spans = text.split('`').skip(1).step_by(2);
    let named: Vec<&str> = spans.flat_map(|span| span.split(|it: char| !it.is_alphanumeric() && it != '_')).collect();
    let refuses_unknown = |attribute: &syn::Attribute| {
        attribute.meta.require_list().is_ok_and(|list| list.tokens.to_string().contains("deny_unknown_fields"))
    };
    let mut fields = Vec::new();
    for item in syn::parse_file(&read(&root().join(source))).expect("Rust source").items {
        if let syn::Item::Struct(table) = item
            && table.attrs.iter().any(refuses_unknown)
        {
            fields.extend(table.fields.into_iter().filter_map(|field| field.ident).map(|name| name.to_string()));
        }
    }
    assert!(!fields.is_empty(), "{source} no longer has such structs");
    // A field that is accepted and never read begins with `_`.
    fields.retain(|field| !named.contains(&field.trim_start_matches('_')));
    assert!(fields.is_empty(), "{document} does not name {fields:?} of {source}");
}

#[test]
fn documented_meshctl_variables_match_the_command_line() {
    assert_block("docs/configuration.md", "meshctl", &variables(&meshctl::cli::Cli::command(), |_| true));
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

/// A table row for each flag of a command or its subcommands that is also an environment variable, if its name is wanted.
fn variables(command: &Command, is_wanted: fn(&str) -> bool) -> String {
    let mut rows = Vec::new();
    collect_variables(command, is_wanted, &mut rows);
    format!("| variable | flag | meaning |\n|---|---|---|\n{}", rows.concat())
}

fn collect_variables(command: &Command, is_wanted: fn(&str) -> bool, rows: &mut Vec<String>) {
    for argument in command.get_arguments() {
        let Some(variable) = argument.get_env().map(|name| name.to_string_lossy()) else { continue };
        if variable == FAILPOINTS || !is_wanted(&variable) {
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
    command.get_subcommands().for_each(|subcommand| collect_variables(subcommand, is_wanted, rows));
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

/// The chart `mesh` has the operator, and the chart `shop` passes it the rest of the shop's declarations.
#[test]
fn the_charts_have_the_declarations_of_the_project() {
    let json = |path: &Path| -> Value { read(path).parse().expect("JSON") };
    let users = json(&root().join("nats/users.json"))["users"].as_array().cloned().expect("users");
    let (operator, services): (Vec<_>, Vec<_>) = users.into_iter().partition(|user| user["name"] == "operator");
    assert_file("helm/mesh/files/users.json", &format!("{:#}\n", json!({ "users": operator })));

    let contracts = ContractFiles::read("shop", &root().join("events")).expect("the contracts");
    let mut files = json!({ "users.json": { "users": services } });
    files["bundle.json"] = contracts.bundle().parse().expect("JSON");
    for folder in ["consumers", "buckets"] {
        for file in fs::read_dir(root().join("nats").join(folder)).expect("the declarations").flatten() {
            files[format!("{folder}/{}", file.file_name().display())] = json(&file.path());
        }
    }
    let comment = "{{/* Written by `cargo xtask schemas`, from nats/ and events/. */}}";
    let template = format!("{comment}\n{{{{- define \"mesh.project\" }}}}\n{files:#}\n{{{{- end }}}}\n");
    assert_file("helm/shop/templates/_project.tpl", &template);
}

fn assert_file(file: &str, generated: &str) {
    let path = root().join(file);
    if fs::read_to_string(&path).is_ok_and(|text| text == generated) {
        return;
    }
    assert!(std::env::var_os("BLESS").is_some(), "{file} is not as generated: run `cargo xtask schemas`");
    fs::write(path, generated).expect("a file that can be written");
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
