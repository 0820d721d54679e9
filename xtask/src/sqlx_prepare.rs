//! Generates the query metadata in each crate's `.sqlx` from a throwaway, migrated database.
//!
//! When online, the sqlx macros have a live server describe every query, and write the results into `SQLX_OFFLINE_DIR`. So
//! compiling a crate against a fresh database yields its metadata. Each crate gets its own database and compilation, because
//! the runtime and the services query different schemas; only the current crate's URL variable is set.
//!
//! `cargo sqlx prepare` would replace only the compilation and the comparison. Its `--check` accepts left-over metadata, and leaves the
//! sources touched, so the next build compiles the runtime and all its dependents again.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use sagamesh_testkit::{Postgres, PostgresOptions};
use sqlx::migrate::Migrator;
use sqlx::{Connection, PgConnection};

use crate::{routines, tree};

mod touch;

use touch::Touched;

/// Arguments of `cargo xtask sqlx-prepare`.
#[derive(Debug, clap::Args)]
pub(crate) struct SqlxPrepare {
    /// Only compare; exit with 1 if metadata is missing, different or left over
    #[arg(long)]
    check: bool,
    /// The packages to prepare [default: all]
    #[arg(value_name = "PACKAGE", value_parser = PACKAGES.map(|package| package.name))]
    packages: Vec<String>,
}

/// A package with checked queries.
#[derive(Debug, Clone, Copy)]
struct Package {
    name: &'static str,
    folder: &'static str,
    /// The package's migrations, which run after the runtime's.
    migrations: Option<&'static str>,
    /// A program that depends on this package and on no later one. Selecting it by target in the whole workspace shares
    /// dependencies with the lints, and enables the runtime's feature `testing`, which gates more queries.
    program: &'static str,
}

/// The runtime first: the services build on it.
const PACKAGES: [Package; 4] = [
    Package { name: "mesh", folder: "crates/mesh", migrations: None, program: "notifications" },
    Package { name: "orders", folder: "services/orders", migrations: Some("migrations/orders"), program: "orders" },
    Package {
        name: "payments",
        folder: "services/payments",
        migrations: Some("migrations/payments"),
        program: "payments",
    },
    Package {
        name: "inventory",
        folder: "services/inventory",
        migrations: Some("migrations/inventory"),
        program: "inventory",
    },
];

/// File name to content.
type Metadata = BTreeMap<String, String>;

impl SqlxPrepare {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let outdated = runtime.block_on(self.prepare())?;
        anyhow::ensure!(
            outdated.is_empty(),
            "{}\nthe query metadata is out of date: run `cargo xtask sqlx-prepare`",
            outdated.join("\n")
        );
        Ok(())
    }

    /// With `--check`, returns the differences; otherwise writes the metadata.
    async fn prepare(&self) -> anyhow::Result<Vec<String>> {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await?;
        let mut outdated = Vec::new();
        for package in PACKAGES {
            if !self.packages.is_empty() && !self.packages.iter().any(|name| name == package.name) {
                continue;
            }
            let database = migrated(&postgres, package).await?;
            let fresh = described(package, &database)?;
            let folder = tree::root().join(package.folder).join(".sqlx");
            let committed = read(&folder)?;
            if self.check {
                outdated.extend(differences(package.name, &committed, &fresh));
            } else {
                write(&folder, &committed, &fresh)?;
            }
            println!("{}: {} queries", package.name, fresh.len());
        }
        Ok(outdated)
    }
}

/// Creates a database with the tables that the package queries, and returns its URL.
async fn migrated(postgres: &Postgres, package: Package) -> anyhow::Result<String> {
    postgres.execute(&format!("create database {}", package.name)).await?;
    let url = postgres.url(package.name);
    let mut connection = PgConnection::connect(&url).await?;
    let mesh = routines::migrator(&tree::root()).await?;
    mesh.run(&mut connection).await.context("the migrations in migrations/mesh")?;
    if let Some(folder) = package.migrations {
        let own = migrations(folder).await?;
        own.run(&mut connection).await.with_context(|| format!("the migrations in {folder}"))?;
    }
    connection.close().await?;
    Ok(url)
}

async fn migrations(folder: &str) -> anyhow::Result<Migrator> {
    let path = tree::root().join(folder);
    Migrator::new(path.as_path()).await.with_context(|| format!("cannot read {folder}"))
}

/// Compiles the package against the database, and returns the metadata that its macros wrote.
fn described(package: Package, database: &str) -> anyhow::Result<Metadata> {
    let written = sagamesh_testkit::scratch::dir("sqlx")?;
    let variable = match package.name {
        "mesh" => "DATABASE_URL".to_owned(),
        // The service's `sqlx.toml` names it.
        service => format!("SCHEMA_{}_DATABASE_URL", service.to_uppercase()),
    };
    // Cargo reruns the macros only if a source file looks modified.
    let touched = Touched::new(&tree::root().join(package.folder).join("src/lib.rs"))?;
    let mut check = tree::cargo(&["check", "--quiet", "--workspace", "--bin", package.program]);
    check.args(["--features", "sagamesh/prepare-queries"]).env_remove("DATABASE_URL");
    check.env("SQLX_OFFLINE", "false").env("SQLX_OFFLINE_DIR", written.path()).env(variable, database);
    tree::run(&mut check)?;
    touched.restore()?;
    read(written.path())
}

fn read(folder: &Path) -> anyhow::Result<Metadata> {
    let mut found = Metadata::new();
    if !folder.is_dir() {
        return Ok(found);
    }
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("query-") {
            let text = std::fs::read_to_string(entry.path());
            found.insert(name, text.with_context(|| format!("cannot read {}", entry.path().display()))?);
        }
    }
    Ok(found)
}

fn write(folder: &Path, committed: &Metadata, fresh: &Metadata) -> anyhow::Result<()> {
    let write = || {
        std::fs::create_dir_all(folder)?;
        for name in committed.keys().filter(|name| !fresh.contains_key(*name)) {
            std::fs::remove_file(folder.join(name))?;
        }
        for (name, text) in fresh.iter().filter(|(name, text)| committed.get(*name) != Some(text)) {
            std::fs::write(folder.join(name), text)?;
        }
        std::io::Result::Ok(())
    };
    write().with_context(|| format!("cannot write {}", folder.display()))
}

/// The differences between committed and fresh metadata, one line each.
fn differences(package: &str, committed: &Metadata, fresh: &Metadata) -> Vec<String> {
    let mut found = Vec::new();
    for (name, text) in fresh {
        match committed.get(name) {
            None => found.push(format!("{package}: missing {name}: {}", statement(text))),
            Some(other) if other != text => found.push(format!("{package}: different {name}: {}", statement(text))),
            Some(_) => {}
        }
    }
    let left_over = committed.iter().filter(|(name, _)| !fresh.contains_key(*name));
    found.extend(left_over.map(|(name, text)| format!("{package}: left over {name}: {}", statement(text))));
    found
}

/// The start of a query, to identify it in a message.
fn statement(metadata: &str) -> String {
    let metadata: serde_json::Value = serde_json::from_str(metadata).unwrap_or_default();
    let words: Vec<&str> = metadata["query"].as_str().unwrap_or_default().split_whitespace().collect();
    words.join(" ").chars().take(60).collect()
}

#[cfg(test)]
mod tests;
