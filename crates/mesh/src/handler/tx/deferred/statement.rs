//! Tells from a statement's text whether it may be held back. No I/O. In doubt, a statement runs at once.

/// The words that begin a write.
const WRITES: [&str; 4] = ["insert", "update", "delete", "merge"];

/// The words that begin a query.
const QUERIES: [&str; 3] = ["select", "values", "table"];

/// Whether a plain statement is a write without a result.
pub(super) fn is_write_without_result(sql: &str) -> bool {
    let sql = sql.to_ascii_lowercase();
    let first_line = sql.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with("--"));
    first_line.and_then(|line| words(line).next()).is_some_and(|first| first == "with" || WRITES.contains(&first))
        && !may_return_rows(&sql)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character| !is_in_word(character))
}

/// Whether the statement may have a result. Once a migration has changed the columns of its result, a prepared statement fails
/// for as long as it is kept. A `returning` inside a `with` query is no result.
pub(super) fn may_return_rows(sql: &str) -> bool {
    let sql = sql.to_ascii_lowercase();
    let Some(words) = outer_words(&sql) else { return true };
    // A word before `as` is the name of a `with` query.
    let mut unnamed = words.windows(2).filter(|pair| pair[1] != "as").map(|pair| pair[0]);
    let verb = unnamed.find(|word| WRITES.contains(word) || QUERIES.contains(word));
    verb.is_none_or(|verb| QUERIES.contains(&verb)) || words.contains(&"returning")
}

/// The words outside of parentheses and comments. Quoted text is one word, with its quotes.
fn outer_words(mut sql: &str) -> Option<Vec<&str>> {
    let mut words = Vec::new();
    let mut depth = 0_usize;
    while let Some(first) = sql.chars().next() {
        let (token, rest) = sql.split_at(token_length(sql, first)?);
        match first {
            '(' => depth += 1,
            ')' => depth = depth.checked_sub(1)?,
            _ if depth == 0 && (is_in_word(first) || matches!(first, '\'' | '"')) => words.push(token),
            _ => {}
        }
        sql = rest;
    }
    Some(words)
}

/// The length of the token that begins with `first`. It is unknown for a dollar quote, for a quote that a backslash may escape,
/// and for a comment that may be nested.
fn token_length(sql: &str, first: char) -> Option<usize> {
    let rest = &sql[first.len_utf8()..];
    match first {
        '\'' | '"' => rest.find(first).filter(|end| !rest[..*end].ends_with('\\')).map(|end| end + 2),
        '-' if rest.starts_with('-') => Some(sql.find(['\n', '\r']).unwrap_or(sql.len())),
        '/' if rest.starts_with('*') => {
            let (comment, _) = rest[1..].split_once("*/")?;
            (!comment.contains('/')).then_some(comment.len() + 4)
        }
        '$' => rest.starts_with(|next: char| next.is_ascii_digit()).then_some(1),
        _ if is_in_word(first) => Some(sql.find(|next: char| !is_in_word(next)).unwrap_or(sql.len())),
        _ => Some(first.len_utf8()),
    }
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_is_held_back() {
        for (sql, is_held) in [
            ("insert into t values ($1)", true),
            ("\r\n  -- Why.\r\n  UPDATE t SET attempts = 1;\r\n", true),
            ("select pg_advisory_xact_lock($1)", false),
            ("/* insert */ set local role other", false),
            ("with a as (select 1) select * into TEMP scratch from a", false),
        ] {
            assert_eq!(is_write_without_result(sql), is_held, "{sql}");
        }
    }

    #[test]
    fn a_statement_that_may_have_a_result_is_not_held_back() {
        for (sql, is_held) in [
            ("insert into t values ($1) RETURNING*", false),
            ("update t set n = 1 returning n", false),
            ("with a as (delete from t returning *) select * from a for update", false),
            ("with a as (delete from t returning *) table a", false),
            ("with a as (delete from t returning *) (select * from a)", false),
            ("with update (n) as (delete from t returning n) select * from update", false),
            ("with a as (select 1) delete from t returning t.*", false),
            ("insert into t values ('(') returning *", false),
            ("insert into t -- (\n values (1) /* ( */ returning *", false),
            ("insert into t values ($$($$) returning *", false),
            (r"update t set a = E'\'(' returning *, E'\')'", false),
            ("update t set a = 1 /* /* */ ( */ returning * -- )", false),
            ("with a as (delete from t returning *) insert into u select n from a", true),
            ("with a as (delete from t returning 1) update \"T\" as t set n = 1 where exists (select from a)", true),
            ("update t set \"returning\" = 'it''s returning :)', größe = '€' /* returning */ -- returning", true),
            ("merge into t using u on t.n = u.n when matched then delete", true),
        ] {
            assert_eq!(is_write_without_result(sql), is_held, "{sql}");
        }
    }
}
