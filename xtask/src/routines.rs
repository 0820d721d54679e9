//! Writes the next migration of the schema `mesh` from the sources of its routines.
//!
//! PostgreSQL does the comparing, so no SQL is parsed here. A throwaway database is migrated, and its catalogue is compared with the
//! one that the sources alone result in.

mod catalogue;
mod changes;
pub(crate) mod sources;
mod steps;

use std::fs;
use std::path::Path;

use anyhow::Context;
use sagamesh_testkit::{Postgres, PostgresOptions};
use sqlx::migrate::{Migration, Migrator};
use sqlx::{Connection, PgConnection};

use crate::tree::{self, Tree};

const MIGRATIONS: &str = "migrations/mesh";

/// The file with the number of the last migration that has been released.
const LAST_RELEASED: &str = "xtask/last-released-migration.txt";

/// The first line of a migration that this task has written.
pub(crate) const GENERATED: &str = "-- `cargo xtask routines` has generated this migration from migrations/routines.\n";

/// Arguments of `cargo xtask routines`.
#[derive(Debug, clap::Args)]
pub(crate) struct Routines {
    /// The name of the migration, such as `claim_condition`
    #[arg(value_parser = parse_name)]
    name: String,
}

fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_allowed = |character| matches!(character, 'a'..='z' | '0'..='9' | '_');
    if name.is_empty() || !name.chars().all(is_allowed) {
        return Err("use lower-case letters, digits and underscores");
    }
    Ok(name.to_owned())
}

impl Routines {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(self.write())
    }

    async fn write(&self) -> anyhow::Result<()> {
        let tree = Tree::read()?;
        let released = last_released()?;
        let mut migrator = migrator(&tree::root()).await?;
        let version = take_version(&mut migrator, &self.name, released);

        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await?;
        postgres.execute("create database routines").await?;
        let mut connection = PgConnection::connect(&postgres.url("routines")).await?;
        let steps = changes::find(&mut connection, &migrator, released, &sources::read(&tree)).await?;

        let file = format!("{MIGRATIONS}/{version:04}_{}.sql", self.name);
        let path = tree::root().join(&file);
        if !steps.is_empty() {
            fs::write(&path, migration(&steps)).with_context(|| format!("cannot write {file}"))?;
            steps.iter().for_each(|step| println!("{}", step.title));
            println!("wrote {file}");
        } else if path.exists() {
            fs::remove_file(&path).with_context(|| format!("cannot remove {file}"))?;
            println!("removed {file}, because the earlier migrations already match the sources");
        } else {
            println!("the migrations already match the sources");
        }
        Ok(())
    }
}

/// The number of the migration to write. If the newest one is an unreleased result of this task with the same name, it is taken out
/// of `migrator` and written again, so that several rounds of edits make one migration.
fn take_version(migrator: &mut Migrator, name: &str, released: i64) -> i64 {
    let is_draft = |newest: &mut Migration| {
        newest.version > released
            && newest.description == name.replace('_', " ")
            && newest.sql.as_str().starts_with(GENERATED)
    };
    match migrator.migrations.to_mut().pop_if(is_draft) {
        Some(draft) => draft.version,
        None => newest_version(migrator) + 1,
    }
}

fn newest_version(migrator: &Migrator) -> i64 {
    migrator.iter().map(|migration| migration.version).max().unwrap_or_default()
}

fn migration(steps: &[steps::Step]) -> String {
    let statements: Vec<&str> = steps.iter().map(|step| step.sql.as_str()).collect();
    format!("{GENERATED}\n{}\n", statements.join("\n\n"))
}

/// The runtime's migrations in a checkout, set up as the runtime applies them.
pub(crate) async fn migrator(checkout: &Path) -> anyhow::Result<Migrator> {
    let folder = checkout.join(MIGRATIONS);
    let migrator = Migrator::new(folder.as_path()).await.with_context(|| format!("cannot read {MIGRATIONS}"))?;
    Ok(in_schema_mesh(migrator))
}

fn in_schema_mesh(mut migrator: Migrator) -> Migrator {
    migrator.create_schema("mesh");
    migrator.dangerous_set_table_name("mesh._sqlx_migrations");
    migrator
}

fn last_released() -> anyhow::Result<i64> {
    let text = fs::read_to_string(tree::root().join(LAST_RELEASED));
    let text = text.with_context(|| format!("cannot read {LAST_RELEASED}"))?;
    text.trim().parse().with_context(|| format!("{LAST_RELEASED} must hold the number of a migration"))
}

/// Records that the migrations in the checkout of a release have been released.
pub(crate) fn record_release(checkout: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let version = newest_version(&runtime.block_on(migrator(checkout))?).max(last_released()?);
    fs::write(tree::root().join(LAST_RELEASED), format!("{version}\n"))
        .with_context(|| format!("cannot write {LAST_RELEASED}"))
}

#[cfg(test)]
mod tests;
