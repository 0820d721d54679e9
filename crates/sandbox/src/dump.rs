//! `--from`: restores a service's database from a dump, before its migrations run.
//!
//! The dump's SQL runs as the service's role. The superuser only creates the roles and the extensions that the dump names.

mod contents;

use std::collections::BTreeSet;
use std::io::{Read, Seek};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context;
use cli_base::outcome::Failure;
use cli_base::output::{Progress, say};
use project::Project;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use testkit::Postgres;
use tokio::process::Command;

use crate::load::Load;
use crate::users::postgres_name;
use contents::Contents;

/// The first bytes of a dump in the custom format.
const MAGIC: [u8; 5] = *b"PGDMP";
const OPTIONS: [&str; 5] =
    ["--exclude-schema=mesh", "--no-owner", "--no-comments", "--no-security-labels", "--no-tablespaces"];
const PROGRESS_EVERY: Duration = Duration::from_millis(100);
/// The most errors of a restore that are shown.
const SHOWN_MAX: usize = 5;

/// A recovery leaves a sequence up to 32 values ahead, because PostgreSQL logs them in advance. Such a sequence is set back to its
/// column's highest value. The owner is exempt from row security meanwhile, which could hide that value.
const REWIND_SEQUENCES: &str = "
    do $$
    declare
        serial  record;
        highest bigint;
    begin
        for serial in
            select objid::regclass as sequence, attrelid::regclass as relation, attname, relforcerowsecurity as is_forced
            from pg_depend join pg_sequence on seqrelid = objid join pg_class on pg_class.oid = refobjid
            join pg_attribute on (attrelid, attnum) = (refobjid, refobjsubid)
            where classid = 'pg_class'::regclass and deptype in ('a', 'i') and seqincrement = 1
              and atttypid in ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) and pg_has_role(relowner, 'usage')
        loop
            execute format('alter table %s no force row level security', serial.relation);
            execute format('select max(%I) from %s', serial.attname, serial.relation) into highest;
            if serial.is_forced then
                execute format('alter table %s force row level security', serial.relation);
            end if;
            if highest > 0 and pg_sequence_last_value(serial.sequence) - highest between 1 and 32 then
                perform setval(serial.sequence, highest);
            end if;
        end loop;
    end
    $$";

/// A dump of a service's database.
#[derive(Debug, Clone)]
pub struct Dump(pub(crate) Load);

/// A restore in progress.
struct Restore<'a> {
    dump: &'a Dump,
    postgres: &'a Postgres,
    role: String,
    /// The address of the database, for the service's role.
    url: String,
    superuser: PgConnection,
    /// A folder for the lists of entries.
    scratch: &'a Path,
    /// The errors of the entries that could not be restored.
    errors: BTreeSet<String>,
}

impl FromStr for Dump {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl Dump {
    /// The service whose database it fills.
    pub fn service(&self) -> &str {
        &self.0.service
    }

    /// Fails with a usage error unless the service has a database, and the file is a dump in the custom format.
    pub fn check(&self, project: &Project) -> anyhow::Result<()> {
        self.0.check(project)?;
        let mut first = [0; MAGIC.len()];
        if self.0.file.is_file() && self.0.open()?.read_exact(&mut first).is_ok() && first == MAGIC {
            return Ok(());
        }
        Err(self.unusable(
            "it is no file in pg_dump's custom format, and a plain dump can run commands on this machine: \
             dump the database with `pg_dump --format=custom`",
        ))
    }

    fn unusable(&self, why: &str) -> anyhow::Error {
        Failure::usage(format!("{}: {why}", self.0.file.display()))
    }

    /// Creates `database` for the service's role, and restores the dump into it.
    pub(crate) async fn restore(&self, postgres: &Postgres, database: &str, scratch: &Path) -> anyhow::Result<()> {
        say(format_args!("restoring {} from {}", self.service(), self.0.file.display()));
        let role = postgres_name(self.service());
        postgres.create_role_database(&role, database).await?;
        let (url, superuser) =
            (postgres.url_for(&role, database), PgConnection::connect(&postgres.url(database)).await?);
        let mut restore = Restore { dump: self, postgres, role, url, superuser, scratch, errors: BTreeSet::new() };

        let (list, _) = restore.run(None, "--list").await?;
        let contents = Contents::of(&list);
        restore.entries(&contents.schemas).await?;
        restore.create_extensions(&contents.extensions).await?;
        restore.entries(&contents.tables).await?;
        restore.rights(&contents).await?;
        let mut owner = PgConnection::connect(&restore.url).await?;
        sqlx::raw_sql(REWIND_SEQUENCES).execute(&mut owner).await.context("cannot set the sequences back")?;

        for error in restore.errors.iter().take(SHOWN_MAX) {
            say(format_args!("a part of {} was not restored: {error}", self.0.file.display()));
        }
        if restore.errors.len() > SHOWN_MAX {
            say(format_args!("and {} more errors", restore.errors.len() - SHOWN_MAX));
        }
        // A database cannot be copied while it has a connection.
        owner.close().await?;
        Ok(restore.superuser.close().await?)
    }
}

impl Restore<'_> {
    /// Runs `pg_restore` on the `entries` of the dump, or on all. Returns its output, and the server's errors.
    async fn run(&self, entries: Option<&[&str]>, target: &str) -> anyhow::Result<(String, Vec<String>)> {
        let mut command = Command::new(self.postgres.programs().join("pg_restore"));
        if let Some(entries) = entries {
            let list = self.scratch.join("entries");
            std::fs::write(&list, entries.join("\n")).with_context(|| format!("cannot write {}", list.display()))?;
            command.arg("--use-list").arg(list);
        }
        // The child shares the position in the file, which shows its progress.
        let mut file = self.dump.0.open()?;
        command.args(OPTIONS).arg(target).env_clear().stdin(file.try_clone()?).kill_on_drop(true);
        let mut progress = Progress::new("restoring", file.metadata()?.len());
        let mut ended = std::pin::pin!(command.output());
        let ended = loop {
            match tokio::time::timeout(PROGRESS_EVERY, &mut ended).await {
                Ok(ended) => break ended.context("cannot run pg_restore")?,
                Err(_) => progress.at(file.stream_position()?),
            }
        };
        let log = String::from_utf8_lossy(&ended.stderr);
        if log.contains("unsupported version") {
            return Err(self.dump.unusable(&format!(
                "it is from a newer pg_dump than the sandbox's PostgreSQL {} can read: \
                 set TESTKIT_POSTGRES_BIN to the folder with the programs of that version",
                self.postgres.version()
            )));
        }
        // `pg_restore` goes on after an error of the server, and counts those at its end.
        if !ended.status.success() && !log.contains("errors ignored on restore") {
            let why = log.lines().next_back().unwrap_or("pg_restore has crashed");
            return Err(self.dump.unusable(&format!("it is damaged or cut short: {why}")));
        }
        Ok((String::from_utf8_lossy(&ended.stdout).into_owned(), contents::errors(&log).map(str::to_owned).collect()))
    }

    async fn attempt(&self, entries: &[&str]) -> anyhow::Result<Vec<String>> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.run(Some(entries), &format!("--dbname={}", self.url)).await?.1)
    }

    async fn entries(&mut self, entries: &[&str]) -> anyhow::Result<()> {
        let errors = self.attempt(entries).await?;
        self.errors.extend(errors);
        Ok(())
    }

    /// An extension that the sandbox lacks is often one of the hosting, on which no table depends.
    async fn create_extensions(&mut self, entries: &[&str]) -> anyhow::Result<()> {
        let (sql, _) = self.run(Some(entries), "--file=-").await?;
        for (name, schema) in contents::extensions(&sql) {
            let create = "select format('create extension if not exists %I schema %I', (parse_ident($1))[1], (parse_ident($2))[1])";
            self.as_superuser(create, [name, schema]).await;
        }
        Ok(())
    }

    /// Restores the grants and the policies, again and again until no role is missing.
    async fn rights(&mut self, contents: &Contents<'_>) -> anyhow::Result<()> {
        let (service, mut tried) = (self.role.clone(), BTreeSet::new());
        loop {
            let errors = self.attempt(&contents.rights).await?;
            let missing = errors.iter().filter_map(|error| contents::missing_role(error));
            let missing = Vec::from_iter(missing.filter(|name| tried.insert((*name).to_owned())));
            if missing.is_empty() {
                self.errors.extend(errors.into_iter().filter(|error| !error.ends_with("already exists")));
                return Ok(());
            }
            for name in missing {
                // The service stands in for the tables' owner. Any other role it can switch to, without having its rights.
                let create = match contents.is_owner(name) {
                    true => "select format('create role %I role %I', $1, $2)",
                    false => {
                        "select format('create role %1$I; create role %3$I noinherit in role %1$I role %2$I', $1, $2, md5($1))"
                    }
                };
                self.as_superuser(create, [name, &service]).await;
            }
        }
    }

    /// Runs the statement that `query` returns, so that PostgreSQL quotes the dump's names. A failure is only noted.
    async fn as_superuser(&mut self, query: &'static str, [first, second]: [&str; 2]) {
        let statement =
            sqlx::query_scalar::<_, String>(query).bind(first).bind(second).fetch_one(&mut self.superuser).await;
        let ran = match statement {
            Ok(statement) => sqlx::raw_sql(AssertSqlSafe(statement)).execute(&mut self.superuser).await,
            Err(error) => Err(error),
        };
        self.errors.extend(ran.err().map(|error| error.to_string()));
    }
}
