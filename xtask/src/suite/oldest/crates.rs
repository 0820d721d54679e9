//! Builds the runtime as an existing application would: with the lowest version of each crate that our manifests admit, and beside
//! the application's own use of chrono.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::Context;
use sagamesh_testkit::{Postgres, PostgresOptions};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::tree::{self, with_folder};

/// The setting that `meshctl init` prints for an application with chrono.
const SQLX_SETTINGS: &str = "crates/scaffold/templates/application/sqlx.toml";
const MAIN: &str = r#"fn main() { let _ = sqlx::query!("select $1::timestamptz as now", chrono::Utc::now()); }"#;

pub(super) fn check(runtime: &Runtime) -> anyhow::Result<()> {
    let folder = tree::target().join("oldest/application");
    let mut manifest = format!(
        "package = {{ name = 'application', edition = '2024' }}\n[workspace]\n[dependencies]\nchrono = '0.4'\n\
         sagamesh = {{ path = {:?}, features = ['cron', 'openapi', 'testing'] }}\n",
        tree::root().join("crates/mesh")
    );
    println!("\n== the lowest versions of the runtime's crates");
    for (name, version) in lowest()? {
        println!("{name} {version}");
        let features = if name == "sqlx" { "'chrono'" } else { "" };
        manifest +=
            &format!("{name} = {{ version = '={version}', default-features = false, features = [{features}] }}\n");
    }
    fs::write(with_folder(folder.join("src/main.rs"))?, MAIN)?;
    fs::write(folder.join("Cargo.toml"), manifest)?;
    fs::copy(tree::root().join(SQLX_SETTINGS), folder.join("sqlx.toml"))?;

    let postgres = runtime.block_on(Postgres::start(PostgresOptions::new().without_fsync()))?;
    let mut check = tree::cargo(&["check", "--quiet", "--manifest-path"]);
    check.arg(folder.join("Cargo.toml")).env("CARGO_TARGET_DIR", folder.join("target"));
    tree::run(check.env("SQLX_OFFLINE", "false").env("DATABASE_URL", postgres.url("postgres")))
}

/// The registry's crates that `sagamesh` and our crates below it name, each with the lowest version that its requirement admits.
fn lowest() -> anyhow::Result<BTreeMap<String, String>> {
    let metadata: Value =
        tree::output(&mut tree::cargo(&["metadata", "--no-deps", "--format-version", "1"]))?.parse()?;
    let packages = metadata["packages"].as_array().context("cargo has listed no packages")?;
    let mut unread = vec!["sagamesh"];
    let mut seen = BTreeSet::from(["sagamesh-shared-features"]);
    let mut lowest = BTreeMap::new();
    while let Some(name) = unread.pop() {
        let Some(package) = packages.iter().find(|it| it["name"] == name).filter(|_| seen.insert(name)) else {
            continue;
        };
        for dependency in package["dependencies"].as_array().into_iter().flatten().filter(|it| it["kind"] != "dev") {
            let [name, requirement] = ["name", "req"].map(|key| dependency[key].as_str().unwrap_or_default());
            if dependency["path"].is_string() {
                unread.push(name);
            } else {
                let numbers = requirement.trim_start_matches('^').split('.').chain(["0"; 2]).take(3);
                lowest.insert(name.to_owned(), Vec::from_iter(numbers).join("."));
            }
        }
    }
    Ok(lowest)
}
