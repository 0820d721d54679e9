//! Saves a shop's databases and JetStream store as one archive, and restores a new shop from it.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use meshctl::cli::Cli;
use meshctl::outcome::Outcome;
use project::permissions::OPERATOR;
use sagamesh_testkit::{Nats, Postgres};
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::{Servers, Service, Shop, repository};

/// The owner of the installed declarations, before and after an upgrade.
pub const OWNER: &str = "shop";
/// The folder that nats-server makes in its store directory.
const JETSTREAM: &str = "jetstream";
/// Postpones the deadlines of open orders, which have passed since the archive was recorded. Releases from 0.6.0 on schedule them as
/// events, and the first ones have no such table.
const PUT_OFF_DEADLINES: &str = "
    do $$ begin
        update flow_state set deadline_at = now() + interval '1 hour' where stage = 'open';
        if to_regclass('mesh.scheduled') is not null then
            update mesh.scheduled set due_at = now() + interval '1 hour';
        end if;
    end $$";

impl Shop {
    /// Kills every service, stops NATS, and writes a `.tar.gz` with a dump of each database and the JetStream store.
    ///
    /// # Errors
    /// When a server, `pg_dump` or `tar` fails.
    pub async fn save(&self, archive: &Path) -> Result<()> {
        for replica in self.all_replicas() {
            replica.halt().await?;
        }
        if self.nats().process().is_running() {
            self.nats().term().await?;
        }
        let dumps = sagamesh_testkit::scratch::dir("dumps")?;
        let mut tar = pack(archive, dumps.path());
        for service in Service::ALL {
            let sql = dump(self.servers.postgres(service)?, service.name())?;
            fs::write(dumps.path().join(format!("{service}.sql")), sql)?;
            tar.arg(format!("{service}.sql"));
        }
        output(tar.arg("-C").arg(self.nats().store_dir()).arg(JETSTREAM)).map(drop)
    }
}

impl Servers {
    /// Fills the empty databases and replaces the JetStream store, then applies today's declarations as an upgrade does.
    pub(super) async fn restore(&self, archive: &Path) -> Result<()> {
        for service in Service::ALL {
            let sql = output(Command::new("tar").arg("-xzOf").arg(archive).arg(format!("{service}.sql")))?;
            load(self.postgres(service)?, service.name(), sql).await?;
        }
        self.execute(Service::Orders, PUT_OFF_DEADLINES.to_owned()).await?;
        let nats = self.broker().entry();
        restore_store(nats, archive).await?;
        let folder = self.declarations().to_string_lossy();
        let contracts = repository("events").display().to_string();
        let apply = ["streams", "apply", "--owner", OWNER, "--dir", &folder, "--contracts", &contracts];
        let applied = meshctl(nats, &apply).await?;
        ensure!(applied == Outcome::Yes, "the declarations cannot be applied to the restored store");
        Ok(())
    }
}

/// A `tar` command that writes a `.tar.gz` without user names. Its further arguments name files in `folder`.
#[must_use]
pub fn pack(archive: &Path, folder: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(archive).arg("-C").arg(folder);
    tar
}

/// A database as SQL for [`load`].
///
/// # Errors
/// When `pg_dump` fails.
pub fn dump(postgres: &Postgres, database: &str) -> Result<String> {
    let mut pg_dump = Command::new(postgres.programs().join("pg_dump"));
    let sql = output(pg_dump.args(["--no-owner", "--inserts", &postgres.url(database)]))?;
    // Omit psql's meta-commands, and a setting that older servers do not have.
    let omitted = ["\\restrict ", "\\unrestrict ", "SET transaction_timeout"];
    Ok(sql.split_inclusive('\n').filter(|line| !omitted.iter().any(|start| line.starts_with(start))).collect())
}

/// Fills an empty database from a [`dump`], as the role of the same name.
///
/// # Errors
/// When a statement fails.
pub async fn load(postgres: &Postgres, database: &str, sql: String) -> Result<()> {
    let mut owner = PgConnection::connect(&postgres.url_for(database, database)).await?;
    let restored = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut owner).await;
    restored.with_context(|| format!("restore the database of {database}"))?;
    Ok(owner.close().await?)
}

/// Restarts a server with the JetStream store that [`Shop::save`] wrote.
///
/// # Errors
/// When the server or `tar` fails.
pub async fn restore_store(nats: &Nats, archive: &Path) -> Result<()> {
    nats.term().await?;
    let store = nats.store_dir().join(JETSTREAM);
    if store.exists() {
        fs::remove_dir_all(store)?;
    }
    output(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(nats.store_dir()).arg(JETSTREAM))?;
    Ok(nats.restart().await?)
}

/// Runs `meshctl` in this process, as the operator of a server.
///
/// # Errors
/// When the command fails.
pub async fn meshctl(nats: &Nats, arguments: &[&str]) -> Result<Outcome> {
    let url = nats.url();
    let creds = nats.creds_file(OPERATOR)?.display().to_string();
    let line = ["meshctl", "--nats-url", &url, "--nats-creds", &creds].into_iter().chain(arguments.iter().copied());
    Cli::try_parse_from(line)?.run().await.with_context(|| arguments.join(" "))
}

fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("run {program}"))?;
    ensure!(output.status.success(), "{program} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
