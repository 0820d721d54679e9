//! Finds forbidden SQL in migrations and in every string literal that begins like a statement, and statements of the runtime
//! that the compiler could check and does not.

use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use super::{Finding, rust};
use crate::routines;
use crate::tree::{self, Tree};

/// Words that a statement begins with.
const STATEMENT_KEYWORDS: [&str; 16] = [
    "select", "insert", "update", "delete", "with", "create", "alter", "drop", "set", "lock", "notify", "listen",
    "unlisten", "copy", "do", "merge",
];

/// The files that may filter by `seq >`, because they maintain the floor that makes this safe.
pub(super) const CURSOR_FILES: [&str; 2] =
    ["crates/mesh/src/outbox/relay/claim.rs", "crates/mesh/src/outbox/relay/floor.rs"];

/// The crate that starts and inspects test servers, which may lower their durability.
pub(super) const SERVERS_OF_TESTS: &str = "crates/testkit/";

/// The released migrations of a routine that only ever raised `synchronous_commit`.
const RAISES_DURABILITY: [&str; 2] =
    ["migrations/mesh/0028_durability.sql", "migrations/mesh/0035_library_batches.sql"];

/// The sources whose statements have to be checked at compile time.
pub(super) const RUNTIME: &str = "crates/mesh/src/";

/// The files of the runtime that may run a fixed statement unchecked, each with its reason.
const UNCHECKED: [(&str, &str); 1] =
    [("crates/mesh/src/postgres/schema/mod.rs", "picks one of several `set` statements, which name no table")];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    // A generated migration only repeats sources, which are checked.
    for (path, text) in tree.ending(".sql").filter(|(_, text)| !text.starts_with(routines::GENERATED)) {
        findings.extend(in_statement(path, 1, text));
    }
    for (path, text) in tree.rust().filter(|(path, _)| !path.starts_with("xtask/")) {
        for literal in rust::literals(text) {
            if is_statement(&literal.text) {
                findings.extend(in_statement(path, literal.line, &literal.text));
            } else if !path.starts_with(SERVERS_OF_TESTS) && lowers_durability(&literal.text) {
                findings.push(Finding::new(path, literal.line, DURABILITY));
            }
        }
        findings.extend(unchecked(path, text));
    }
    findings
}

const DURABILITY: &str = "durability is a server setting that code must not change";

fn is_statement(text: &str) -> bool {
    let first = words(text).next().unwrap_or_default();
    STATEMENT_KEYWORDS.contains(&first.to_lowercase().as_str()) && text.trim().contains(char::is_whitespace)
}

fn in_statement(path: &str, first_line: usize, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split("--").next().unwrap_or_default().to_lowercase();
        let mut found = |problem: &str| findings.push(Finding::new(path, first_line + index, problem));
        if is_notification(&line) {
            found("NOTIFY takes a server-wide lock at commit: use a wake-up hint and poll");
        }
        if words(&line).any(is_session_lock) {
            found("a session lock outlives its transaction and is lost behind a pooler: use pg_advisory_xact_lock");
        }
        if !CURSOR_FILES.contains(&path) && is_cursor(&line) {
            found("read rows by visibility: a cursor over `seq` skips rows that commit late");
        }
        if !path.starts_with(SERVERS_OF_TESTS) && !RAISES_DURABILITY.contains(&path) && lowers_durability(&line) {
            found(DURABILITY);
        }
    }
    findings
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_').filter(|word| !word.is_empty())
}

/// Matches `notify a`, `listen a` and `pg_notify`. Only a single name may follow, so that prose like "listen for signals" does
/// not match.
fn is_notification(line: &str) -> bool {
    let is_name = |text: &str| text.chars().all(|character| character.is_alphanumeric() || "_\"*".contains(character));
    let is_statement = |statement: &str| {
        let (keyword, channel) = statement.trim().split_once(' ').unwrap_or_default();
        ["notify", "listen", "unlisten"].contains(&keyword) && is_name(channel.trim())
    };
    words(line).any(|word| word == "pg_notify") || line.split([';', ',']).any(is_statement)
}

fn is_session_lock(word: &str) -> bool {
    (word.starts_with("pg_advisory_") || word.starts_with("pg_try_advisory_")) && !word.contains("_xact_")
}

fn is_cursor(line: &str) -> bool {
    line.match_indices("seq").any(|(start, word)| {
        let begins = line[..start].chars().next_back().is_none_or(|before| !before.is_alphanumeric() && before != '_');
        begins && line[start + word.len()..].trim_start().starts_with('>')
    })
}

/// Whether the text names a durability setting other than to read it.
fn lowers_durability(text: &str) -> bool {
    let settings = ["synchronous_commit", "fsync", "full_page_writes"];
    let mut places = settings.iter().flat_map(|setting| text.match_indices(setting));
    places.any(|(start, _)| {
        let before = text[..start].trim_end_matches([' ', '(', '\'']);
        !before.ends_with("current_setting") && !before.ends_with("show")
    })
}

/// Finds calls of sqlx's query functions with a fixed text. Those take any other text only inside `AssertSqlSafe`.
fn unchecked(path: &str, text: &str) -> Vec<Finding> {
    let mut calls = UncheckedCalls::default();
    if path.starts_with(RUNTIME)
        && !tree::is_test(path)
        && !UNCHECKED.iter().any(|(exempt, _)| *exempt == path)
        && let Some(file) = rust::parsed(text)
    {
        calls.visit_file(&file);
    }
    let problem = "check a fixed statement at compile time: use `query!`, `query_as!` or `query_scalar!`";
    calls.lines.into_iter().map(|line| Finding::new(path, line, problem)).collect()
}

#[derive(Default)]
struct UncheckedCalls {
    lines: Vec<usize>,
}

impl Visit<'_> for UncheckedCalls {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if !rust::for_tests(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        let is_query = ["sqlx::query", "sqlx::query_as", "sqlx::query_scalar"].contains(&callee(call).as_str());
        let is_built =
            matches!(call.args.first(), Some(syn::Expr::Call(text)) if callee(text).ends_with("AssertSqlSafe"));
        if is_query && !is_built {
            self.lines.push(call.span().start().line);
        }
        visit::visit_expr_call(self, call);
    }
}

/// The path of the called function, without its generic arguments.
fn callee(call: &syn::ExprCall) -> String {
    let syn::Expr::Path(function) = &*call.func else { return String::new() };
    let names: Vec<String> = function.path.segments.iter().map(|segment| segment.ident.to_string()).collect();
    names.join("::")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> Vec<(usize, String)> {
        let findings = check(&Tree::of([(path, text)]));
        findings.into_iter().map(|finding| (finding.line, finding.problem)).collect()
    }

    #[test]
    fn a_notification_is_found_in_macros_and_migrations() {
        let rust = "fn a() {\n    sqlx::query!(\n        \"select pg_notify('wake', '')\"\n    );\n}";
        let findings = found("crates/mesh/src/a.rs", rust);
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].0, 3);
        assert_eq!(found("migrations/mesh/0002.sql", "select 1;\nNOTIFY wake;").len(), 1);
        assert_eq!(found("a.rs", "fn a() { q(\"listen wake\") }").len(), 1);
        assert_eq!(found("a.rs", "fn a() { q(\"notify wake, 'now'\") }").len(), 1);
    }

    #[test]
    fn sql_keywords_in_prose_are_ignored() {
        let prose = "/// select a listener and notify it\nfn a() { panic!(\"nobody to notify\") }";
        assert!(found("a.rs", prose).is_empty());
        assert!(found("a.rs", "fn a() { b.context(\"listen on {address}\") }").is_empty());
        assert!(found("m.sql", "-- no notify here\nselect 1").is_empty());
    }

    #[test]
    fn session_locks_are_found_and_transaction_locks_are_allowed() {
        assert_eq!(found("a.rs", "const A: &str = \"select pg_advisory_lock($1)\";").len(), 1);
        assert_eq!(found("a.rs", "const A: &str = \"select pg_try_advisory_lock($1)\";").len(), 1);
        assert_eq!(found("a.rs", "const A: &str = \"select pg_advisory_unlock_all()\";").len(), 1);
        assert!(found("a.rs", "const A: &str = \"select pg_try_advisory_xact_lock($1)\";").is_empty());
    }

    #[test]
    fn a_seq_cursor_is_found_outside_the_allowed_files() {
        let cursor = "const A: &str = r#\"select seq\nfrom mesh.outbox o\nwhere o.seq > $1\"#;";
        let findings = found("crates/mesh/src/outbox/relay/reader.rs", cursor);
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].0, 3);
        assert!(found(CURSOR_FILES[0], cursor).is_empty());
        assert!(found("a.rs", "const A: &str = \"select 1 from t where stream_seq > 1 and seq = 2\";").is_empty());
    }

    #[test]
    fn a_fixed_statement_of_the_runtime_has_to_be_checked_at_compile_time() {
        let source = r#"/// sqlx::query("select 1");
            fn a() {
                sqlx::query("select 1").execute(pool);
                sqlx::query_as(SELECT);
                sqlx::query_scalar::<_, i64>(select);
                sqlx::query!("select 1");
                sqlx::query(AssertSqlSafe(format!("select from {table}")));
                sqlx::raw_sql("begin; select 1");
            }
            #[cfg(test)]
            mod tests { fn b() { sqlx::query("select 1"); } }"#;
        let lines: Vec<usize> = found("crates/mesh/src/a.rs", source).into_iter().map(|(line, _)| line).collect();
        assert_eq!(lines, [3, 4, 5]);
        for path in ["crates/mesh/src/a/tests.rs", "crates/observer/src/a.rs", UNCHECKED[0].0] {
            assert!(found(path, source).is_empty(), "{path}");
        }
    }

    #[test]
    fn durability_is_not_lowered() {
        assert_eq!(found("a.rs", "const A: &str = \"set local synchronous_commit = off\";").len(), 1);
        assert_eq!(found("a.rs", "const A: &str = \"-c fsync=off\";").len(), 1);
        assert_eq!(found("a.rs", "const A: &str = \"select set_config('fsync', 'off', true)\";").len(), 1);
        assert!(found("a.rs", "const A: &str = \"select current_setting('synchronous_commit')\";").is_empty());
        assert!(found("crates/testkit/src/postgres.rs", "const A: &str = \"fsync=off\";").is_empty());
    }
}
