//! Finds the Rust file that constructs a service, and adds lines to Rust files.

use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use cli_base::json;
use cli_base::outcome::Failure;
use proc_macro2::{Group, TokenStream, TokenTree};
use project::{Program, Project};
use walkdir::{DirEntry, WalkDir};

/// The text of a file, with its byte order mark if it has one.
pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    decoded(&json::read_bytes(path)?, path)
}

/// Like [`read`], with the file's contents.
pub(super) fn decoded(bytes: &[u8], path: &Path) -> anyhow::Result<String> {
    let text = json::decode(bytes, path)?;
    Ok(if text.as_bytes() == bytes { text } else { format!("\u{feff}{text}") })
}

/// A text without its byte order mark, and with `\n` at the end of its lines.
pub(super) fn plain(saved: &str) -> String {
    let text = saved.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Gives a [`plain`] text the byte order mark and the line endings of `saved`.
pub(super) fn saved_like(saved: &str, text: &str) -> String {
    let mark = if saved.starts_with('\u{feff}') { "\u{feff}" } else { "" };
    let line_end = if saved.contains("\r\n") { "\r\n" } else { "\n" };
    mark.to_owned() + &text.replace('\n', line_end)
}

/// The `main.rs` or `lib.rs` that calls the service's constructor.
pub(super) fn of_service(project: &Project, name: &str) -> anyhow::Result<PathBuf> {
    if let Some(file) = &project.service(name)?.subscribers {
        return Err(Failure::usage(format!(
            "{name} is on no library: add to {}, and run `meshctl sync`",
            file.display()
        )));
    }
    if !matches!(project.service(name)?.program, Program::Cargo(_)) {
        return Err(Failure::usage(format!("{name} is run by `command`: add to its code and its catalogue by hand")));
    }
    let mut roots = crate_roots(&project.root).into_iter();
    roots.find(|path| read(path).is_ok_and(|text| constructor_end(&text, name).is_some())).ok_or_else(|| {
        Failure::usage(format!("no main.rs or lib.rs of this project has `Service::new(\"{name}\", ...)` to add to"))
    })
}

pub(super) fn crate_roots(folder: &Path) -> Vec<PathBuf> {
    let may_hold_source = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        // A service may be called `target` too.
        let is_build_output = name == "target" && !entry.path().join("Cargo.toml").is_file();
        !is_build_output && !name.starts_with('.')
    };
    let entries = WalkDir::new(folder).min_depth(1).sort_by_file_name().into_iter().filter_entry(may_hold_source);
    let paths = entries.flatten().map(DirEntry::into_path);
    paths.filter(|path| path.ends_with("main.rs") || path.ends_with("lib.rs")).collect()
}

/// The offset just after the call `Service::new("name", ...)`.
fn constructor_end(text: &str, service: &str) -> Option<usize> {
    constructor_arguments(text.parse().ok()?, service).map(|arguments| arguments.span().byte_range().end)
}

/// Searches tokens rather than a syntax tree, so that a call in a macro or in an unfinished function is found too.
fn constructor_arguments(tokens: TokenStream, service: &str) -> Option<Group> {
    let mut before = String::new();
    tokens.into_iter().find_map(|token| {
        let TokenTree::Group(group) = token else {
            before += &token.to_string();
            return None;
        };
        let is_constructor = before.ends_with("Service::new") || before.ends_with("Service::without_database");
        before.clear();
        let is_its = is_constructor && group.stream().to_string().starts_with(&format!("{service:?}"));
        if is_its { Some(group) } else { constructor_arguments(group.stream(), service) }
    })
}

/// Adds a builder call, such as `.subscribe(A)`, after the service's constructor.
pub(super) fn add_call(text: &str, service: &str, call: &str) -> anyhow::Result<String> {
    let (before, after) = text.split_at(constructor_end(text, service).context("the service's constructor is gone")?);
    Ok(format!("{before}\n        {call}{after}"))
}

/// Adds `line` after the last item that begins with `kind` and has no attribute, or else as a paragraph at the top.
pub(super) fn add_item(text: &str, kind: &str, line: &str) -> String {
    let mut lines: Vec<&str> = text.lines().collect();
    let is_like = |at: &usize| lines[*at].starts_with(kind) && lines[*at].ends_with(';');
    let is_plain = |at: &usize| *at == 0 || !lines[*at - 1].starts_with("#[");
    if let Some(last) = (0..lines.len()).rfind(|at| is_like(at) && is_plain(at)) {
        lines.insert(last + 1, line);
    } else {
        let top = header_lines(&lines);
        let mut paragraph = vec![line];
        if top > 0 && !lines[top - 1].is_empty() {
            paragraph.insert(0, "");
        }
        if top < lines.len() {
            paragraph.push("");
        }
        lines.splice(top..top, paragraph);
    }
    lines.join("\n") + "\n"
}

/// The number of leading lines with the file's comments and inner attributes. No item may precede them.
fn header_lines(lines: &[&str]) -> usize {
    let mut in_attribute = false;
    let is_header = |line: &&&str| {
        let is_attribute = in_attribute || line.starts_with("#![");
        in_attribute = is_attribute && !line.ends_with(']');
        is_attribute || line.is_empty() || (line.starts_with("//") && !line.starts_with("///"))
    };
    lines.iter().take_while(is_header).count()
}

/// Formats the text with the project's rustfmt; `None` if rustfmt is not installed or fails.
pub(super) fn formatted(root: &Path, text: &str) -> Option<String> {
    let mut input = tempfile::tempfile().ok()?;
    input.write_all(text.as_bytes()).and_then(|()| input.rewind()).ok()?;
    let mut rustfmt = Command::new("rustfmt");
    let output =
        rustfmt.args(["--edition", "2024"]).current_dir(root).stdin(input).stderr(Stdio::null()).output().ok()?;
    String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_strings_do_not_move_the_end_of_the_constructor() {
        let call = "\u{feff}/* Größe: Service::new(\"trips\") */\r\nfn f() { Service::new(\"trips\", \":-)\", g())";
        assert_eq!(add_call(&format!("{call} }}"), "trips", ".a()").unwrap(), format!("{call}\n        .a() }}"));
        assert_eq!(constructor_end(&format!("{call} }}"), "trip"), None);
    }
}
