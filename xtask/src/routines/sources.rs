//! Splits the files in `migrations/routines` into the sources of single routines.
//!
//! A source begins at a line that begins with `create`, and ends before the comments that lead to the next one. So it includes the
//! routine's `comment on`.

use crate::tree::Tree;

pub(crate) const FOLDER: &str = "migrations/routines/";

/// The statements that define one routine.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Source<'a> {
    pub(crate) path: &'a str,
    pub(crate) line: usize,
    pub(crate) text: String,
}

impl Source<'_> {
    /// The routine's name without its schema, or `None` if the source does not begin as a routine must.
    pub(crate) fn name(&self) -> Option<&str> {
        let rest = self.text.strip_prefix("create or replace ")?;
        let rest = rest.strip_prefix("function mesh.").or_else(|| rest.strip_prefix("procedure mesh."))?;
        Some(rest.split_once('(')?.0)
    }

    pub(super) fn place(&self) -> String {
        format!("{}:{}", self.path, self.line)
    }
}

/// The path and the text of each file with sources.
pub(crate) fn files(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    tree.ending(".sql").filter(|(path, _)| path.starts_with(FOLDER))
}

pub(crate) fn read(tree: &Tree) -> Vec<Source<'_>> {
    files(tree).flat_map(|(path, text)| split(path, text)).collect()
}

pub(super) fn split<'a>(path: &'a str, text: &str) -> Vec<Source<'a>> {
    let mut sources: Vec<Source<'a>> = Vec::new();
    // Comments and blank lines belong to a source only if more of its code follows them.
    let mut between = String::new();
    for (code, line) in text.lines().zip(1..) {
        between.push('\n');
        between.push_str(code);
        if code.trim().is_empty() || code.starts_with("--") {
            continue;
        }
        match sources.last_mut() {
            Some(source) if !code.to_lowercase().starts_with("create ") => source.text.push_str(&between),
            _ => sources.push(Source { path, line, text: code.to_owned() }),
        }
        between.clear();
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTINES: [&str; 4] = [
        "create or replace function mesh.a() returns int language sql return 1;",
        "create or replace function mesh.b(x int)\nreturns int language sql\nreturn x;\ncomment on function mesh.b is\n    'B';",
        "create or replace procedure mesh.c() language plpgsql as $$\nbegin\n    create table t ();\n\n-- Why.\n    commit;\nend\n$$;",
        "create or replace function mesh.d() returns text language sql as 'select ''--;''';\n\n-- Why.\ncomment on function mesh.d is 'D';",
    ];
    const GAPS: [&str; 4] = ["", "\n", "-- create a thing; it's $$\n", "\n-- One.\n--\n-- Two.\n  \n"];

    #[test]
    fn any_two_routines_are_found_unchanged_between_any_comments() {
        let pairs = |all: [&'static str; 4]| all.into_iter().flat_map(move |first| all.map(|second| (first, second)));
        for (first, second) in pairs(ROUTINES) {
            for (outer, inner) in pairs(GAPS) {
                let before_second = format!("{outer}{first}\n{inner}");
                let expected = [(outer, first), (before_second.as_str(), second)].map(|(before, text)| Source {
                    path: "a.sql",
                    line: before.lines().count() + 1,
                    text: text.to_owned(),
                });
                assert_eq!(split("a.sql", &format!("{before_second}{second}\n{outer}")), expected);
            }
        }
    }

    #[test]
    fn a_statement_that_is_no_routine_has_no_name() {
        let text = format!("select 1;\n{}\nCREATE TABLE mesh.t ();\n{}", ROUTINES[0], ROUTINES[2]);
        let sources = split("a.sql", &text);
        assert_eq!(Vec::from_iter(sources.iter().map(Source::name)), [None, Some("a"), None, Some("c")]);
    }
}
