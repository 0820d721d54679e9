//! Tests the rules for Markdown files.

use super::*;

const HELD: &str = "## Invariants\n\n### 1. It holds\n\nBecause of `a/tests/all.rs::it_holds`.\n";

fn problems(path: &str, text: &str) -> Vec<String> {
    let mut tree = Tree::of([
        (ARCHITECTURE, HELD),
        ("docs/other.md", "# Other\n\n## Second part: `code`, and more\n"),
        ("a/tests/all.rs", "#[test]\nfn it_holds() {}\n"),
    ]);
    tree.files.insert(path.to_owned(), text.to_owned());
    check(&tree).into_iter().filter(|finding| finding.path == path).map(|finding| finding.to_string()).collect()
}

#[test]
fn a_link_leads_to_a_file_a_folder_or_a_heading() {
    let good = "[a](../ARCHITECTURE.md) [b](other.md#second-part-code-and-more) [`c`](../a/tests) [d](#here)\n# Here\n\
                [e](https://example.org/nothing)\n```\n[f](gone.md)\n```\nand `[g](gone.md)`\n";
    assert_eq!(problems("docs/x.md", good), [] as [&str; 0]);
    for bad in ["[a](gone.md)", "[a](other.md#third)", "[a](#gone)", "[a](../b)", "[`a`](gone.md)", "[a]: gone.md"] {
        assert_eq!(problems("docs/x.md", bad).len(), 1, "{bad}");
    }
}

#[test]
fn a_page_is_read_as_commonmark() {
    let wrapped = "Text.\n\n[a label on\ntwo lines](gone.md)\n\n~~~\n[b](gone.md)\n~~~\n\n``a ` [c](gone.md)``\n";
    assert_eq!(problems("x.md", wrapped), ["x.md:3: the link to `gone.md` leads nowhere"]);
    let repeated = "# Do\n# Do\n# Do\n# See [this](#do)\n[a](#do-1) [b](#do-2) [c](#see-this) [d](#do-3)\n";
    assert_eq!(problems("x.md", repeated), ["x.md:5: the link to `#do-3` leads nowhere"]);
}

#[test]
fn a_named_test_exists() {
    assert!(problems("README.md", "see `a/tests/all.rs::it_holds`").is_empty());
    assert_eq!(problems("README.md", "see `a/tests/all.rs::it_held`").len(), 1);
    assert_eq!(problems("README.md", "see `b/tests/all.rs::it_holds`").len(), 1);
    assert_eq!(problems("README.md", "see `a/tests/all.rs::it_hold`").len(), 1);
}

#[test]
fn quoted_code_must_match_its_source() {
    let quote = "Look:\n\n<!-- from: a/tests/all.rs -->\n```rust\nfn it_holds() {}\n```\n";
    assert!(problems("README.md", quote).is_empty());
    let other = quote.replace("it_holds() {}", "it_holds() { }");
    assert_eq!(problems("README.md", &other), ["README.md:3: the quoted code is not in `a/tests/all.rs`"]);
    assert_eq!(problems("README.md", &quote.replace("```rust", "Rust:")).len(), 1);
}

#[test]
fn every_row_of_a_guarantee_table_names_a_test() {
    let table = "| promise | held by |\n|---|---|\n| one | `a/tests/all.rs::it_holds` |\n| two | review |\n";
    assert_eq!(
        problems("README.md", table),
        ["README.md:4: this guarantee names no test: name one, or remove the row"]
    );
    assert!(problems("README.md", &table.replace("held by", "where")).is_empty());
}

#[test]
fn every_invariant_names_a_test() {
    let two = format!("{HELD}\n### 2. So does this\n\nSurely.\n\n## Later\n\n`a/tests/all.rs::it_holds`\n");
    assert_eq!(problems(ARCHITECTURE, &two), ["ARCHITECTURE.md:7: this invariant names no test"]);
    assert_eq!(problems(ARCHITECTURE, "# Nothing\n"), ["ARCHITECTURE.md: has no section `Invariants`"]);
}

const PROMISED: &str =
    "- It [holds](x.md),\n  with `code`.\n\n## Not guaranteed\n\n- Anything else.\n\n## More\n\nText.\n";
const LISTED: &str = "[[guarantee]]\ntext = \"It holds, with code.\"\ntests = [\"a/tests/all.rs::it_holds\"]\n";

fn problems_of_guarantees(page: &str, list: &str) -> Vec<String> {
    let tree =
        Tree::of([(promised::PAGE, page), ("tests/guarantees.toml", list), ("a/tests/all.rs", "fn it_holds() {}")]);
    promised::check(&tree).iter().map(ToString::to_string).collect()
}

#[test]
fn every_guarantee_has_a_test_that_exists() {
    let untested = |line: usize| {
        format!("docs/guarantees.md:{line}: this guarantee has no test: list one in tests/guarantees.toml")
    };
    assert_eq!(problems_of_guarantees(PROMISED, LISTED), [""; 0]);
    assert_eq!(problems_of_guarantees(&format!("{PROMISED}\n* So does this.\n"), LISTED), [untested(12)]);
    assert_eq!(problems_of_guarantees(PROMISED, &LISTED.replace("\"a/tests/all.rs::it_holds\"", "")), [untested(1)]);
    assert_eq!(
        problems_of_guarantees(PROMISED, &LISTED.replace("it_holds", "it_held")),
        ["tests/guarantees.toml:3: there is no test `it_held` in `a/tests/all.rs`"]
    );
}

#[test]
fn every_listed_test_has_a_guarantee() {
    assert_eq!(
        problems_of_guarantees("# Guarantees\n", LISTED),
        ["tests/guarantees.toml:2: docs/guarantees.md has no guarantee with this text"]
    );
}

#[test]
fn a_missing_or_malformed_list_of_tests_is_a_finding() {
    assert_eq!(problems_of_guarantees(PROMISED, "").len(), 1);
    for (good, bad) in [("]]", ""), ("text", "title"), ("tests =", "test ="), (".rs::", "::")] {
        let found = problems_of_guarantees(PROMISED, &LISTED.replace(good, bad));
        assert!(found.len() == 1 && found[0].starts_with("tests/guarantees.toml: "), "{found:?}");
    }
    let without_list = Tree::of([(ARCHITECTURE, HELD), ("a/tests/all.rs", "fn it_holds() {}")]);
    let found: Vec<String> = check(&without_list).iter().map(ToString::to_string).collect();
    assert_eq!(found, ["tests/guarantees.toml: the file is missing"]);
}
