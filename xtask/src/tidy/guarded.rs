//! Checks that the paths named by other rules exist, since moving one would silently disable its rule.

use super::{Finding, sql, transactions};
use crate::tree::Tree;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let rules: [(&str, &[&str]); 3] = [
        ("transactions", &transactions::INSIDE),
        ("sql", &sql::CURSOR_FILES),
        ("sql", &[sql::SERVERS_OF_TESTS, sql::RUNTIME]),
    ];
    rules.iter().flat_map(|(rule, paths)| missing(tree, rule, paths)).collect()
}

fn missing(tree: &Tree, rule: &str, paths: &[&str]) -> Vec<Finding> {
    let exists = |path: &str| tree.files.keys().any(|file| std::path::Path::new(file).starts_with(path));
    let finding = |path| Finding::new(&format!("xtask/src/tidy/{rule}.rs"), 0, format!("{path} does not exist"));
    paths.iter().filter(|path| !exists(path)).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_a_rule_names_has_to_exist() {
        let tree = Tree::of([("src/outbox/insert.rs", "")]);
        let found = missing(&tree, "sql", &["src/outbox/", "src/outbox/insert.rs", "src/out", "src/tx.rs"]);
        let found: Vec<String> = found.iter().map(Finding::to_string).collect();
        assert_eq!(found, ["src/out", "src/tx.rs"].map(|path| format!("xtask/src/tidy/sql.rs: {path} does not exist")));
    }
}
