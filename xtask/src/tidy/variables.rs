//! Checks that every environment variable that our programs read is documented in `docs/configuration.md`.

use super::{Finding, rust};
use crate::tree::{self, Tree};

const DOCUMENT: &str = "docs/configuration.md";
const PREFIXES: [&str; 7] = ["MESH_", "ORDERS_", "PAYMENTS_", "INVENTORY_", "NOTIFICATIONS_", "OBSERVER_", "TESTKIT_"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let document = tree.files.get(DOCUMENT).map(String::as_str).unwrap_or_default();
    let sources = tree.rust().filter(|(path, _)| path.contains("/src/") && !path.starts_with("xtask/"));
    let mut findings = Vec::new();
    for (path, text) in sources.filter(|(path, _)| !tree::is_test(path)) {
        // Skip the tests, which may name variables that do not exist.
        let read = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for literal in rust::literals(read).iter().filter(|literal| is_variable(&literal.text)) {
            if !document.contains(&format!("`{}`", literal.text)) {
                let problem = format!("{DOCUMENT} does not document `{}`", literal.text);
                findings.push(Finding::new(path, literal.line, problem));
            }
        }
    }
    findings
}

fn is_variable(text: &str) -> bool {
    let is_name = |rest: &str| rest.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    PREFIXES.iter().any(|prefix| text.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty() && is_name(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undocumented_variable_is_found() {
        let source = "fn a() { var(\"MESH_LISTEN\"); var(\"MESH_\"); var(\"TESTKIT_CACHE\"); var(\"OTHER_THING\") }";
        let found = |document| check(&Tree::of([("a/src/lib.rs", source), (DOCUMENT, document)])).len();
        assert_eq!(found(""), 2);
        assert_eq!(found("`TESTKIT_CACHE` and `MESH_LISTENER`"), 1);
        assert_eq!(found("`TESTKIT_CACHE` and `MESH_LISTEN`"), 0);
        let tested =
            Tree::of([("a/src/lib.rs", "fn a() {}\n#[cfg(test)]\nmod tests { const A: &str = \"MESH_LISTE\"; }")]);
        assert_eq!(check(&tested).len(), 0);
    }
}
