//! Keeps the Rust code to the field's words: an event is published and consumed.
//!
//! A stored name keeps its old word, and so do a few public ones. A comment or a message quotes such a name in backticks.

use super::{Finding, rust};
use crate::tree::Tree;

/// Words that a reader would not search for, each with the word to use.
const WORDS: [(&str, &str); 13] = [
    ("fact", "event"),
    ("facts", "events"),
    ("hear", "consume"),
    ("hears", "consumes"),
    ("heard", "consumed"),
    ("speaker", "publisher"),
    ("mend", "fix"),
    ("mends", "fixes"),
    ("mended", "fixed"),
    ("given up", "retries exhausted"),
    ("in hand", "in flight"),
    ("is away", "is unavailable"),
    ("taken back", "rolled back"),
];

/// The description that released streams have.
const STREAM_DESCRIPTION: &str = "All facts of the mesh";
/// The doc comments of the shop's events are descriptions in released schemas, which are never edited.
const CONTRACTS: &str = "events/src/";

/// The public names that still have an old word.
const ALLOWED: [&str; 2] = ["Heard", "given_up"];

const HERE: &str = "xtask/src/tidy/vocabulary.rs";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust().filter(|(path, _)| *path != HERE) {
        for (line, number) in text.lines().zip(1..) {
            let found = match line.trim_start().strip_prefix("//") {
                Some(comment) if path.starts_with(CONTRACTS) && comment.starts_with('/') => None,
                Some(comment) => in_comment(comment),
                None => in_declaration(line),
            };
            findings.extend(found.map(|why| Finding::new(path, number, why)));
        }
        let messages = rust::literals(text).into_iter().filter(|literal| is_message(&literal.text));
        findings
            .extend(messages.filter_map(|literal| Some(Finding::new(path, literal.line, in_prose(&literal.text)?))));
    }
    findings
}

fn names(code: &str) -> impl Iterator<Item = &str> {
    code.split(|character: char| !character.is_alphanumeric() && character != '_').filter(|name| !name.is_empty())
}

/// Tells a sentence from a key, SQL or JSON.
fn is_message(text: &str) -> bool {
    text.contains(' ') && text != STREAM_DESCRIPTION && !text.contains("select ") && !text.contains("\":")
}

fn in_comment(comment: &str) -> Option<String> {
    let is_riddle = ["/ What ", "/ Who ", "! What ", "! Who "].iter().any(|start| comment.starts_with(start));
    is_riddle
        .then(|| "begin the comment with its subject, not with `What` or `Who`".to_owned())
        .or_else(|| in_prose(comment))
}

fn in_prose(text: &str) -> Option<String> {
    let unquoted = text.split('`').step_by(2).flat_map(str::split_whitespace);
    let words: Vec<_> = unquoted.map(|word| word.trim_matches(['(', ')', ',', '.', ':', ';', '?', '!'])).collect();
    replacement(&words.join(" "))
}

/// Checks the names that a line declares. Their uses then follow.
fn in_declaration(line: &str) -> Option<String> {
    let code = line.split('"').next().unwrap_or_default();
    let tokens: Vec<_> = names(code).filter(|name| *name != "mut").collect();
    tokens.windows(2).find_map(|pair| {
        let is_checked = match pair[0] {
            "let" | "for" => pair[1].starts_with(char::is_lowercase),
            "fn" | "struct" | "enum" | "type" | "const" | "static" => !ALLOWED.contains(&pair[1]),
            _ => false,
        };
        is_checked.then(|| replacement(&spaced(pair[1])))?
    })
}

/// A name in snake case or camel case as separate words.
fn spaced(name: &str) -> String {
    let is_camel = name.contains(char::is_lowercase);
    let mut words = String::new();
    for character in name.chars() {
        words.extend((is_camel && character.is_uppercase()).then_some(' '));
        words.push(if character == '_' { ' ' } else { character });
    }
    words
}

fn replacement(words: &str) -> Option<String> {
    let words = format!(" {} ", words.to_lowercase());
    let (word, better) = WORDS.iter().find(|(word, _)| words.contains(word) && words.contains(&format!(" {word} ")))?;
    Some(format!("write `{better}`, not `{word}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<String> {
        let tree = Tree::of([("a.rs", text)]);
        check(&tree).iter().map(Finding::to_string).collect()
    }

    #[test]
    fn the_words_are_found_in_comments_messages_and_names() {
        for text in
            ["// A fact.", "const A: &str = \"no such fact\";", "struct StagedFact;", "fn a() { let mut fact = 1; }"]
        {
            assert_eq!(found(text), ["a.rs:1: write `event`, not `fact`"], "{text}");
        }
        assert_eq!(found("/// What it does.\nfn a() {}").len(), 1);
    }

    #[test]
    fn allowed_and_stored_names_may_stay() {
        for text in ["fn given_up() {}", "// The key `fact`.", "const KEY: &str = \"fact\";", "// A factor."] {
            assert_eq!(found(text), [""; 0], "{text}");
        }
    }
}
