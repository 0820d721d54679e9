//! Sorts the entries that `pg_restore --list` prints into the stages of a restore, and reads its errors. No I/O.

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

impl<'a> Contents<'a> {
    /// A line is like `214; 1259 16385 TABLE public product shop`. It ends with the owner.
    pub(super) fn of(list: &'a str) -> Self {
        let mut contents = Self::default();
        for line in list.lines().filter(|line| !line.starts_with(';')) {
            let is = |kind: &str| line.splitn(4, ' ').nth(3).is_some_and(|entry| entry.starts_with(kind));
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
}

/// The name and the schema of each extension in the SQL that `pg_restore` prints for them. Both are as SQL quotes them.
pub(super) fn extensions(sql: &str) -> impl Iterator<Item = (&str, &str)> {
    let statements =
        sql.lines().filter_map(|line| line.strip_prefix("CREATE EXTENSION IF NOT EXISTS ")?.strip_suffix(';'));
    statements.filter_map(|statement| statement.split_once(" WITH SCHEMA "))
}

/// The server's errors in the log of `pg_restore`.
pub(super) fn errors(log: &str) -> impl Iterator<Item = &str> {
    log.lines().filter_map(|line| Some(line.strip_prefix("pg_restore: error: ")?.split_once("ERROR:")?.1.trim()))
}

/// The role that an error misses.
pub(super) fn missing_role(error: &str) -> Option<&str> {
    error.strip_prefix("role \"")?.strip_suffix("\" does not exist")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_kind_of_an_entry_decides_its_stage_whatever_its_name_is() {
        let kinds = ["SCHEMA ", "EXTENSION ", "ACL ", "POLICY "].into_iter().chain(LEFT_OUT);
        for name in kinds {
            let (table, policy) =
                (format!("7; 1259 9 TABLE public {name} a b"), format!("8; 3256 1 POLICY a {name} b"));
            let list =
                format!("; {table}\n{table}\n9; 1417 2 SERVER - {name} b\n{policy}\n3; 2615 4 SCHEMA - mesh b\n");
            let contents = Contents::of(&list);
            assert_eq!(contents, Contents { tables: vec![&table], rights: vec![&policy], ..Contents::default() });
            assert!(contents.is_owner("a b") && !contents.is_owner("ab"));
        }
    }
}
