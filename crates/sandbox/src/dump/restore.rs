//! Restores the entries of a dump with `pg_restore`, in stages, and collects those that fail.

use std::collections::BTreeSet;
use std::io::Seek;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use capture::Missing;
use cli_base::output::Progress;
use sagamesh_testkit::Postgres;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::process::Command;

use super::Dump;
use super::contents::{self, Contents, Failed};
use super::database::Database;

const OPTIONS: [&str; 5] =
    ["--exclude-schema=mesh", "--no-owner", "--no-comments", "--no-security-labels", "--no-tablespaces"];
const PROGRESS_EVERY: Duration = Duration::from_millis(100);
/// The most errors that the refusal of a dump lists.
const SHOWN_MAX: usize = 5;
pub(super) const OTHER_BUILD: &str = "set TESTKIT_POSTGRES_BIN to the programs of a PostgreSQL that has it";

/// A dump, and the server whose `pg_restore` reads it.
pub(super) struct Archive<'a> {
    pub(super) dump: &'a Dump,
    pub(super) postgres: &'a Postgres,
    /// A folder for the lists of entries.
    pub(super) scratch: &'a Path,
}

/// A restore in progress.
struct Restore<'a> {
    archive: &'a Archive<'a>,
    owner: &'a str,
    /// The address of the database, for its owner.
    url: String,
    superuser: PgConnection,
    failed: Vec<Failed>,
}

impl Archive<'_> {
    pub(super) async fn database(&self) -> anyhow::Result<Database> {
        let (sql, _) = self.run(&["--create", "--schema-only", "--schema=mesh", "--table=outbox", "--file=-"]).await?;
        Ok(Database::of(&sql))
    }

    /// Restores the dump into an empty database. Returns the parts that failed, or an error if a table is among them.
    pub(super) async fn restore(&self, database: &str, owner: &str) -> anyhow::Result<Vec<Missing>> {
        let (list, _) = self.run(&[&OPTIONS[..], &["--list"]].concat()).await?;
        let contents = Contents::of(&list);
        let superuser = PgConnection::connect(&self.postgres.url(database)).await?;
        let url = self.postgres.url_for(owner, database);
        let mut restore = Restore { archive: self, owner, url, superuser, failed: Vec::new() };

        let (definitions, _) = self.run(&[&OPTIONS[..], &["--schema-only", "--file=-"]].concat()).await?;
        if definitions.contains("mesh.") {
            restore.create_schema_mesh().await?;
        }
        restore.entries(&contents.schemas).await?;
        restore.create_extensions(&contents.extensions).await?;
        restore.entries(&contents.tables).await?;
        restore.rights(&contents).await?;
        // A database cannot be copied while it has a connection.
        restore.superuser.close().await?;

        self.refuse_lost_tables(&contents, &restore.failed)?;
        let missing = |failed: &Failed| {
            let remedy = format!("create it with `--load`, or {OTHER_BUILD}");
            Missing::new(format!("{} ({})", contents.name_of(failed), failed.error), remedy)
        };
        Ok(restore.failed.iter().map(missing).collect())
    }

    fn refuse_lost_tables(&self, contents: &Contents<'_>, failed: &[Failed]) -> anyhow::Result<()> {
        let tables = BTreeSet::from_iter(failed.iter().filter_map(|it| contents.table_of(it)));
        if tables.is_empty() {
            return Ok(());
        }
        // The first errors are the causes, such as an extension that a table needs.
        let errors = failed.iter().take(SHOWN_MAX).map(|it| format!("\n  {}: {}", contents.name_of(it), it.error));
        Err(self.dump.unusable(&format!(
            "these tables cannot be restored: {}{}\nIf the sandbox's PostgreSQL {} lacks an extension or a collation, {OTHER_BUILD}. \
             If no handler uses a table, leave it out with `pg_dump --exclude-table`",
            Vec::from_iter(tables).join(", "),
            String::from_iter(errors),
            self.postgres.version(),
        )))
    }

    /// Runs `pg_restore` on some entries of the dump.
    async fn run_on(&self, entries: &[&str], target: &str) -> anyhow::Result<(String, Vec<Failed>)> {
        if entries.is_empty() {
            return Ok(Default::default());
        }
        let list = self.scratch.join("entries");
        std::fs::write(&list, entries.join("\n")).with_context(|| format!("cannot write {}", list.display()))?;
        // Only a verbose log says which entry an error belongs to.
        self.run(&[&OPTIONS[..], &["--verbose", "--use-list", &list.to_string_lossy(), target]].concat()).await
    }

    /// Runs `pg_restore`. Returns its output, and the server's errors.
    async fn run(&self, arguments: &[&str]) -> anyhow::Result<(String, Vec<Failed>)> {
        let mut command = Command::new(self.postgres.programs().join("pg_restore"));
        // The child shares the position in the file, which shows its progress.
        let mut file = self.dump.0.open()?;
        command.args(arguments).env_clear().stdin(file.try_clone()?).kill_on_drop(true);
        let mut progress = Progress::new("restoring", file.metadata()?.len());
        let mut ended = std::pin::pin!(command.output());
        let ended = loop {
            match tokio::time::timeout(PROGRESS_EVERY, &mut ended).await {
                Ok(ended) => break ended.context("cannot run pg_restore")?,
                Err(_) => progress.at(file.stream_position()?),
            }
        };
        let log = String::from_utf8_lossy(&ended.stderr);
        // `pg_restore` goes on after an error of the server, and counts those at its end.
        if !ended.status.success() && !log.contains("errors ignored on restore") {
            return Err(self.dump.unusable(&contents::why_unreadable(&log, self.postgres.version())));
        }
        Ok((String::from_utf8_lossy(&ended.stdout).into_owned(), contents::errors(&log)))
    }
}

impl Restore<'_> {
    /// Creates the runtime's tables and routines, for a column's default, a view or a trigger that refers to them.
    async fn create_schema_mesh(&self) -> anyhow::Result<()> {
        let mut migrate = Command::new(std::env::current_exe().context("cannot find this program's own file")?);
        migrate
            .args(["sidecar", self.archive.dump.service(), "migrate"])
            .env_clear()
            .env("MESH_DATABASE_URL", &self.url);
        let ended = migrate.kill_on_drop(true).output().await.context("cannot run `meshctl sidecar`")?;
        let log = [ended.stdout, ended.stderr].concat();
        anyhow::ensure!(ended.status.success(), "cannot create the schema mesh: {}", String::from_utf8_lossy(&log));
        Ok(())
    }

    async fn attempt(&self, entries: &[&str]) -> anyhow::Result<Vec<Failed>> {
        Ok(self.archive.run_on(entries, &format!("--dbname={}", self.url)).await?.1)
    }

    async fn entries(&mut self, entries: &[&str]) -> anyhow::Result<()> {
        let failed = self.attempt(entries).await?;
        self.failed.extend(failed);
        Ok(())
    }

    /// An extension that the sandbox lacks is often one of the hosting, on which no table depends.
    async fn create_extensions(&mut self, entries: &[&str]) -> anyhow::Result<()> {
        let (sql, _) = self.archive.run_on(entries, "--file=-").await?;
        for (name, schema) in contents::extensions(&sql) {
            let create = "select format('create extension if not exists %I schema %I', (parse_ident($1))[1], (parse_ident($2))[1])";
            self.as_superuser(create, [name, schema]).await;
        }
        Ok(())
    }

    /// Restores the grants and the policies, again and again until no role is missing.
    async fn rights(&mut self, contents: &Contents<'_>) -> anyhow::Result<()> {
        let mut tried = BTreeSet::new();
        loop {
            let failed = self.attempt(&contents.rights).await?;
            let missing = failed.iter().filter_map(|it| contents::missing_role(&it.error));
            let missing = Vec::from_iter(missing.filter(|name| tried.insert((*name).to_owned())));
            if missing.is_empty() {
                self.failed.extend(failed.into_iter().filter(|it| !it.error.ends_with("already exists")));
                return Ok(());
            }
            for name in missing {
                // The owner stands in for the owners of all tables. Any other role it can switch to, without having its rights.
                let create = match contents.is_owner(name) {
                    true => "select format('create role %I role %I', $1, $2)",
                    false => {
                        "select format('create role %1$I; create role %3$I noinherit in role %1$I role %2$I', $1, $2, md5($1))"
                    }
                };
                self.as_superuser(create, [name, self.owner]).await;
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
        if let Err(error) = ran {
            let error = error.as_database_error().map_or_else(|| error.to_string(), |it| it.message().to_owned());
            self.failed.push(Failed { entry: first.to_owned(), error });
        }
    }
}
