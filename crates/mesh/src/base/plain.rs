//! Tells whether a statement may share a transaction. `libraries/plain-statements.json` tests every copy of this rule.

use std::sync::LazyLock;

use regex::bytes::{Regex, RegexSet};

const COMMANDS: [&str; 8] = ["select", "insert", "update", "delete", "merge", "with", "values", "table"];
const SAVEPOINT_COMMANDS: [&str; 3] = ["savepoint", "release", "rollback"];

/// The exceptions to [`SUSPECTS`].
const HARMLESS: &str = concat!(
    r"\bpg_(catalog|advisory_xact_lock(_shared)?|backend_pid|column_size|get_serial_sequence|sleep|typeof)\b",
    r"|\bpg_trigger_depth\b",
    r"|\bmesh\.(read_saga|find_rows|record_rows|original_time)\b",
    r"|(^|[()\n]|\*/)[ \t]*(insert|merge)\s+into\b",
);

const SUSPECTS: [(&str, &str); 9] = [
    (r";\s*\S", "is followed by another"),
    (r"\b(set_config|set_limit|setseed|isn_weak|lo_open|dblink\w*|pg_settings|pg_temp\w*)\b", "can change the session"),
    // After any other word than `insert` or `merge`, it creates a table.
    (r"\binto\b", "does more than read and write rows"),
    (
        r"\b(txid_\w+|pg_current_xact_id\w*|[xc]min|[xc]max)\b|(::|\bas\s)\s*xid\b",
        "reads the identity of its transaction",
    ),
    (r"\bpg_(notify|logical_emit_message)\b", "waits for the commit"),
    (r"\b(pg_[a-z]|lock_timeout\b)", "uses the state of the server"),
    (r#"\b(mesh"?\s*(\.|--|/\*)|set_context\b)"#, "uses the schema mesh"),
    (r"_to_xml|\b(ts_stat|ts_rewrite|crosstab\d?|connectby|xpath_table)\b", "runs a query from a string"),
    (r#"\bu&["']"#, "has quotes or comments that cannot be read"),
];

#[expect(clippy::expect_used, reason = "the patterns are constant, and the shared cases use each")]
static HARMLESS_WORDS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(&in_ascii(HARMLESS)).expect("the pattern is valid"));
#[expect(clippy::expect_used, reason = "the patterns are constant, and the shared cases use each")]
static SUSPECT_WORDS: LazyLock<RegexSet> =
    LazyLock::new(|| RegexSet::new(SUSPECTS.map(|(pattern, _)| in_ascii(pattern))).expect("the patterns are valid"));

/// PostgreSQL ignores the case of ASCII letters only.
fn in_ascii(pattern: &str) -> String {
    format!("(?i-u){pattern}")
}

/// Why a statement has to run alone, as words that follow "a statement that". It is `None` if the statement only reads and writes
/// rows, provided that its schema is plain too. A suspect word in a string or a comment counts as well.
pub(crate) fn why_not_plain(sql: &str) -> Option<&'static str> {
    let command = first_word(sql);
    let is_one_of = |commands: &[&str]| commands.iter().any(|known| known.eq_ignore_ascii_case(command));
    if is_one_of(&SAVEPOINT_COMMANDS) {
        return Some("can catch an error");
    }
    if !is_one_of(&COMMANDS) {
        return Some("does more than read and write rows");
    }
    // Most statements end here, after one pass.
    if !SUSPECT_WORDS.is_match(sql.as_bytes()) {
        return None;
    }
    let searched = HARMLESS_WORDS.replace_all(sql.as_bytes(), b" ");
    SUSPECT_WORDS.matches(&searched).iter().next().map(|index| SUSPECTS[index].1)
}

/// The word after any comments and opening parentheses. PostgreSQL takes every character beyond ASCII for a letter.
fn first_word(mut sql: &str) -> &str {
    loop {
        sql = sql.trim_start_matches(|next: char| next.is_ascii_whitespace() || next == '(');
        if sql.starts_with("--") {
            sql = sql.trim_start_matches(|next| next != '\n' && next != '\r');
        } else if let Some(inside) = sql.strip_prefix("/*") {
            sql = after_comment(inside);
        } else {
            let ends_word = |next: char| next.is_ascii() && !next.is_ascii_alphanumeric() && next != '_' && next != '$';
            return sql.split(ends_word).next().unwrap_or_default();
        }
    }
}

/// The text after a block comment, given from its inside on. Such comments nest.
fn after_comment(inside: &str) -> &str {
    let mut depth = 1;
    let mut position = 0;
    while depth > 0 {
        match inside.as_bytes()[position..] {
            [] => break,
            [b'/', b'*', ..] => {
                depth += 1;
                position += 2;
            }
            [b'*', b'/', ..] => {
                depth -= 1;
                position += 2;
            }
            _ => position += 1,
        }
    }
    &inside[position..]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;
    use serde::Deserialize;

    use super::*;
    use crate::base::shared_cases;

    #[derive(Deserialize)]
    struct NotPlain {
        reason: String,
        statements: Vec<String>,
    }

    #[test]
    fn the_same_statements_are_plain_as_in_the_libraries() {
        for sql in shared_cases::read::<String>("plain-statements.json", "plain") {
            assert_eq!(why_not_plain(&sql), None, "{sql}");
        }
        for NotPlain { reason, statements } in shared_cases::read("plain-statements.json", "not_plain") {
            for sql in statements {
                assert_eq!(why_not_plain(&sql), Some(reason.as_str()), "{sql}");
            }
        }
    }

    /// Text that PostgreSQL skips before a command.
    fn skipped() -> impl Strategy<Value = String> {
        let comment = "(select|set| |é|'|-){0,4}"
            .prop_recursive(3, 8, 2, |inner| (inner.clone(), inner).prop_map(|(a, b)| format!("{a} /* {b} */ ")));
        let piece = prop_oneof![
            "[ \t\r\n(]",
            "--(select|set|é|/[*]|'){0,3}[\r\n]",
            comment.prop_map(|inside| format!("/* {inside} */")),
        ];
        prop::collection::vec(piece, 0..4).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn comments_neither_hide_a_command_nor_make_one(before in skipped(), is_query: bool) {
            let command = if is_query { "SeLeCt 1" } else { "set role auditor" };
            prop_assert_eq!(why_not_plain(&format!("{before}{command}")).is_none(), is_query);
        }

        #[test]
        fn no_text_around_a_suspect_word_makes_it_plain(
            before in "(select|pg_catalog|mesh.read_saga|/[*]|[*]/|--|\\PC){0,8}",
            word in select(&["set_config", "TXID_current", "xmin", "pg_locks", "mesh.publish"][..]),
            after in "\\PC{0,8}",
        ) {
            let sql = format!("{before} {word}({after}");
            prop_assert!(why_not_plain(&sql).is_some());
        }
    }
}
