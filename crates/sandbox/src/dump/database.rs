//! Reads a database's locale, settings and roles from the SQL that `pg_restore --create` prints for the table `mesh.outbox`. No I/O.
//!
//! The superuser has to apply them, so that SQL is never run. Its values are quoted anew.

use std::iter::Peekable;
use std::str::Chars;

/// The options of `create database` that decide how text is stored, sorted and folded.
const TEXT_OPTIONS: [&str; 8] =
    ["ENCODING", "LOCALE_PROVIDER", "LOCALE", "LC_COLLATE", "LC_CTYPE", "BUILTIN_LOCALE", "ICU_LOCALE", "ICU_RULES"];

/// The properties of a dump's database as a whole.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Database {
    /// The options of `create database` for its encoding and its locale.
    pub(super) text_options: Vec<String>,
    pub(super) settings: Vec<Setting>,
    /// The role that has migrated it.
    pub(super) owner: Option<String>,
    /// The other roles that may publish events.
    pub(super) publishers: Vec<String>,
}

/// A setting of the database, or of one role in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) role: Option<String>,
    pub(super) name: String,
    values: Vec<String>,
}

impl Database {
    pub(super) fn of(sql: &str) -> Self {
        let mut database = Self::default();
        for statement in statements(sql) {
            match Vec::from_iter(statement.iter().map(String::as_str)).as_slice() {
                ["CREATE", "DATABASE", _, "WITH", options @ ..] => {
                    database.text_options = options.chunks(3).filter_map(text_option).collect();
                }
                ["ALTER", "DATABASE", _, "SET", name, "TO", values @ ..] => {
                    database.settings.push(Setting::new(None, name, values));
                }
                ["ALTER", "ROLE", role, "IN", "DATABASE", _, "SET", name, "TO", values @ ..] => {
                    database.settings.push(Setting::new(Some(role), name, values));
                }
                ["ALTER", "TABLE", "mesh.outbox", "OWNER", "TO", role] => database.owner = Some((*role).to_owned()),
                ["GRANT", rest @ ..] => database.publishers.extend(publisher(rest)),
                _ => {}
            }
        }
        database.publishers.retain(|role| Some(role) != database.owner.as_ref());
        database
    }
}

impl Setting {
    fn new(role: Option<&str>, name: &str, values: &[&str]) -> Self {
        let values = values.iter().map(|value| literal(value)).collect();
        Self { role: role.map(str::to_owned), name: name.to_owned(), values }
    }

    /// The statement that gives this setting to a database of the sandbox.
    pub(super) fn statement(&self, database: &str) -> String {
        let role = self.role.as_ref().map(|role| format!("role {} in ", identifier(role))).unwrap_or_default();
        format!("alter {role}database {database} set {} to {}", identifier(&self.name), self.values.join(", "))
    }
}

fn text_option(words: &[&str]) -> Option<String> {
    let [name, "=", value] = words else { return None };
    // Linux knows both spellings, and macOS only the second.
    let value = value.strip_suffix(".utf8").map_or_else(|| (*value).to_owned(), |locale| format!("{locale}.UTF-8"));
    TEXT_OPTIONS.contains(name).then(|| format!("{name} {}", literal(&value)))
}

/// The role to which the words after `GRANT` give the right to publish.
fn publisher(words: &[&str]) -> Option<String> {
    let (rights, rest) = words.split_at(words.iter().position(|word| *word == "ON")?);
    let ["ON", "TABLE", "mesh.outbox", "TO", role, ..] = rest else { return None };
    let may_insert = rights.contains(&"INSERT") || rights.contains(&"ALL");
    (may_insert && *role != "PUBLIC").then(|| (*role).to_owned())
}

pub(super) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// The words of each statement, without their quotes. Commas, comments and the commands of psql are left out.
fn statements(sql: &str) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    let mut words = Vec::new();
    let mut rest = sql.chars().peekable();
    while let Some(first) = rest.next() {
        match first {
            ';' => all.push(std::mem::take(&mut words)),
            '\\' => while rest.next_if(|it| *it != '\n').is_some() {},
            '-' if rest.peek() == Some(&'-') => while rest.next_if(|it| *it != '\n').is_some() {},
            '\'' | '"' => words.push(unquoted(first, &mut rest)),
            // `pg_dump` escapes nothing but the backslash in such a text.
            'E' if rest.next_if_eq(&'\'').is_some() => words.push(unquoted('\'', &mut rest).replace("\\\\", "\\")),
            _ if first == ',' || first.is_whitespace() => {}
            _ => {
                let others = std::iter::from_fn(|| rest.next_if(|it| !it.is_whitespace() && !",;'\"".contains(*it)));
                words.push(std::iter::once(first).chain(others).collect());
            }
        }
    }
    all
}

/// Reads up to the closing `quote`. A doubled one stands for itself.
fn unquoted(quote: char, rest: &mut Peekable<Chars<'_>>) -> String {
    let mut text = String::new();
    while let Some(next) = rest.next() {
        if next == quote && rest.next_if_eq(&quote).is_none() {
            break;
        }
        text.push(next);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_locale_the_settings_and_the_roles_are_read() {
        let database = Database::of(
            r#"-- Name: it's; Type: DATABASE
            CREATE DATABASE "a b" WITH TEMPLATE = template0 ENCODING = 'UTF8' LOCALE_PROVIDER = libc LOCALE = 'de_CH.utf8' TABLESPACE = fast;
            \connect -reuse-previous=on "dbname='a b'"
            ALTER DATABASE "a b" SET search_path TO '$user', 'store';
            ALTER ROLE app IN DATABASE "a b" SET "TimeZone" TO 'Asia/Tokyo';
            ALTER TABLE mesh.outbox OWNER TO shop;
            GRANT ALL ON TABLE mesh.outbox TO shop;
            GRANT SELECT ON TABLE mesh.outbox TO auditor;
            GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE mesh.outbox TO app;"#,
        );
        assert_eq!(database.text_options, ["ENCODING E'UTF8'", "LOCALE_PROVIDER E'libc'", "LOCALE E'de_CH.UTF-8'"]);
        assert_eq!(
            Vec::from_iter(database.settings.iter().map(|setting| setting.statement("copy"))),
            [
                r#"alter database copy set "search_path" to E'$user', E'store'"#,
                r#"alter role "app" in database copy set "TimeZone" to E'Asia/Tokyo'"#
            ]
        );
        assert_eq!((database.owner.as_deref(), database.publishers), (Some("shop"), vec!["app".to_owned()]));
    }

    #[test]
    fn any_quoted_text_is_one_word() {
        let mut rng = fastrand::Rng::with_seed(120);
        for _ in 0..2_000 {
            let length = rng.usize(..8);
            let text =
                String::from_iter((0..length).filter_map(|_| rng.choice("'\"\\;,-E \nü".chars().collect::<Vec<_>>())));
            let sql = format!("SET {} TO {};", identifier(&text), literal(&text));
            assert_eq!(statements(&sql), [["SET", &text, "TO", &text]], "{sql}");
        }
    }
}
