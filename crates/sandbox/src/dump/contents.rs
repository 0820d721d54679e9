//! Sorts the entries that `pg_restore --list` prints into the stages of a restore, and reads its errors. No I/O.

use sagamesh_testkit::install::Version;

/// The kinds of entries that reach out of the sandbox, that only a superuser can restore, or that belong to the runtime.
const LEFT_OUT: [&str; 11] = [
    "ACL - SCHEMA mesh ",
    "DATABASE ",
    "DEFAULT ACL ",
    "EVENT TRIGGER ",
    "FOREIGN DATA WRAPPER ",
    "FOREIGN TABLE ",
    "PUBLICATION ",
    "SCHEMA - mesh ",
    "SERVER ",
    "SUBSCRIPTION ",
    "USER MAPPING ",
];

/// The lines of a list, by the stage that restores them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Contents<'a> {
    pub(super) schemas: Vec<&'a str>,
    pub(super) extensions: Vec<&'a str>,
    /// The tables, their rows, and all that is in no other stage.
    pub(super) tables: Vec<&'a str>,
    /// The grants and policies, which name roles.
    pub(super) rights: Vec<&'a str>,
}

/// A part of a dump that could not be restored.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failed {
    /// The number of its entry, or else its name.
    pub(super) entry: String,
    pub(super) error: String,
}

impl<'a> Contents<'a> {
    /// A line is like `214; 1259 16385 TABLE public product shop`. It ends with the owner.
    pub(super) fn of(list: &'a str) -> Self {
        let mut contents = Self::default();
        for line in list.lines().filter(|line| !line.starts_with(';')) {
            let is = |kind: &str| entry_in(line).is_some_and(|entry| entry.starts_with(kind));
            let stage = match line {
                _ if LEFT_OUT.into_iter().any(is) => continue,
                _ if is("SCHEMA ") => &mut contents.schemas,
                _ if is("EXTENSION ") => &mut contents.extensions,
                _ if is("ACL ") || is("POLICY ") => &mut contents.rights,
                _ => &mut contents.tables,
            };
            stage.push(line);
        }
        contents
    }

    pub(super) fn is_owner(&self, role: &str) -> bool {
        self.tables.iter().any(|line| line.strip_suffix(role).is_some_and(|rest| rest.ends_with(' ')))
    }

    /// The kind, the schema and the name of what has failed, as in `TABLE DATA public product`.
    pub(super) fn name_of<'b>(&'b self, failed: &'b Failed) -> &'b str {
        let mut lines = [&self.schemas, &self.tables, &self.rights].into_iter().flatten();
        let line = lines.find(|line| line.split_once(';').is_some_and(|(number, _)| number == failed.entry));
        line.and_then(|line| name_in(line)).unwrap_or(&failed.entry)
    }

    /// The table that is absent or empty because of a failure. One that an extension has created is none of the service's.
    pub(super) fn table_of(&self, failed: &Failed) -> Option<String> {
        let name = self.name_of(failed).strip_prefix("TABLE ").filter(|name| !name.starts_with("ATTACH "))?;
        let table = name.strip_prefix("DATA ").unwrap_or(name);
        let is_in_dump =
            self.tables.iter().any(|line| name_in(line).and_then(|it| it.strip_prefix("TABLE ")) == Some(table));
        is_in_dump.then(|| table.replacen(' ', ".", 1))
    }
}

/// A line of the list without its three numbers.
fn entry_in(line: &str) -> Option<&str> {
    line.splitn(4, ' ').nth(3)
}

/// The same without its owner.
fn name_in(line: &str) -> Option<&str> {
    Some(entry_in(line)?.rsplit_once(' ')?.0)
}

/// The name and the schema of each extension in the SQL that `pg_restore` prints for them. Both are as SQL quotes them.
pub(super) fn extensions(sql: &str) -> impl Iterator<Item = (&str, &str)> {
    let statements =
        sql.lines().filter_map(|line| line.strip_prefix("CREATE EXTENSION IF NOT EXISTS ")?.strip_suffix(';'));
    statements.filter_map(|statement| statement.split_once(" WITH SCHEMA "))
}

/// The server's errors in the verbose log of `pg_restore`, which names an entry before its first error.
pub(super) fn errors(log: &str) -> Vec<Failed> {
    let mut failed = Vec::new();
    let mut entry = "the start";
    for line in log.lines().filter_map(|line| line.strip_prefix("pg_restore: ")) {
        if let Some((number, _)) = line.strip_prefix("from TOC entry ").and_then(|rest| rest.split_once(';')) {
            entry = number;
        } else if let Some((_, error)) = line.strip_prefix("error: ").and_then(|rest| rest.split_once("ERROR:")) {
            failed.push(Failed { entry: entry.to_owned(), error: error.trim().to_owned() });
        }
    }
    failed
}

/// Why the `pg_restore` of this version has failed, with the remedy.
pub(super) fn why_unreadable(log: &str, version: Version) -> String {
    if log.contains("unsupported version") {
        return format!(
            "it is from a newer pg_dump than the sandbox's PostgreSQL {version} can read: \
             set TESTKIT_POSTGRES_BIN to the folder with the programs of that version"
        );
    }
    if log.contains("not support compression") || log.contains("compression not supported") {
        return format!(
            "the sandbox's PostgreSQL {version} lacks its kind of compression: dump the database without `--compress`, \
             or set TESTKIT_POSTGRES_BIN to the programs of a PostgreSQL that has it"
        );
    }
    format!("it is damaged or cut short: {}", log.lines().next_back().unwrap_or("pg_restore has crashed"))
}

/// The role that an error misses.
pub(super) fn missing_role(error: &str) -> Option<&str> {
    error.strip_prefix("role \"")?.strip_suffix("\" does not exist")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_table_of_the_dump_and_its_rows_count_as_a_lost_table() {
        let list = "1; 1259 1 TABLE public price shop\n2; 0 1 TABLE DATA public price shop\n3; 0 2 TABLE DATA cron job admin\n\
                    4; 2620 3 TRIGGER public price book shop\n5; 0 0 TABLE ATTACH public far shop";
        let error =
            |number| format!("pg_restore: from TOC entry {number}; 0 0 ANY\npg_restore: error: failed: ERROR:  no\n");
        let contents = Contents::of(list);
        let failed = errors(&String::from_iter((1..=5).map(error)));
        let price = Some("public.price".to_owned());
        assert_eq!(
            Vec::from_iter(failed.iter().map(|it| contents.table_of(it))),
            [price.clone(), price, None, None, None]
        );
        assert_eq!((contents.name_of(&failed[3]), failed[3].error.as_str()), ("TRIGGER public price book", "no"));
    }

    #[test]
    fn a_compression_that_the_build_lacks_is_no_damage() {
        let log = "pg_restore: warning: archive is compressed, but this installation does not support compression \
                   (this build does not support compression with ZSTD) -- no data will be available";
        let why = why_unreadable(log, Version::new(18, 0, 0));
        assert!(why.contains("TESTKIT_POSTGRES_BIN") && !why.contains("damaged"), "{why}");
    }

    #[test]
    fn only_the_kind_of_an_entry_decides_its_stage_whatever_its_name_is() {
        let kinds = ["SCHEMA ", "EXTENSION ", "ACL ", "POLICY "].into_iter().chain(LEFT_OUT);
        for name in kinds {
            let table = format!("7; 1259 9 TABLE public {name} a b");
            let policy = format!("8; 3256 1 POLICY a {name} b");
            let list =
                format!("; {table}\n{table}\n9; 1417 2 SERVER - {name} b\n{policy}\n3; 2615 4 SCHEMA - mesh b\n");
            let contents = Contents::of(&list);
            assert_eq!(contents, Contents { tables: vec![&table], rights: vec![&policy], ..Contents::default() });
            assert!(contents.is_owner("a b") && !contents.is_owner("ab"));
        }
    }
}
