//! Adopts an application in Rust.

use std::fs;

use anyhow::Context;
use cli_base::outcome::Failure;
use toml_edit::{DocumentMut, Item};

use super::{Adoption, Application};
use crate::scaffold::changes::Changes;
use crate::scaffold::manifest::{self, Origin};
use crate::scaffold::{fill, template};

/// The crates that events and subscribers refer to.
const THIRD_PARTY: [&str; 3] = ["schemars", "serde", "sqlx"];

const START: &str = "In `main`, before logging is set up, and with your own pool:\n\
    mod mesh_service;\n\
    let service = mesh_service::service().exit_on_subcommand().await;\n\
    let mesh = service.start(mesh::config::Config::from_env()?, &pool).await?;\n\
    let events = mesh.publisher(\"api\");";
const SERVE: &str = "Take the database from MESH_DATABASE_URL, and listen on MESH_LISTEN. With axum, merge `mesh.routes()` into your \
    router.\nWith another framework, answer /livez, /readyz and /metrics with `mesh.probe(path)`. End with `mesh.shutdown().await`.";

pub(super) fn adopt(
    application: &Application,
    changes: &mut Changes,
    service: &str,
    mesh: Option<&str>,
) -> anyhow::Result<Adoption> {
    let mut manifest: DocumentMut = application.manifests.parse().context("cannot read Cargo.toml")?;
    let text_at = |item: Option<&Item>| item?.get("name")?.as_str().map(str::to_owned);
    let Some(package) = text_at(manifest.get("package")) else {
        return Err(Failure::usage(
            "this Cargo.toml is a workspace's: run `meshctl init` in the folder of the program's package",
        ));
    };
    let bin = text_at(manifest.get("bin").and_then(|bins| bins.get(0))).unwrap_or(package);

    let mut steps = Vec::from_iter(other_sqlx(&manifest));
    let origin = Origin::choose(mesh)?;
    let ours = ["contracts", "mesh"].map(|name| origin.dependency(name));
    add_missing(
        &mut manifest,
        "dependencies",
        ours.into_iter().chain(THIRD_PARTY.into_iter().filter_map(manifest::third_party)),
    )?;
    add_missing(
        &mut manifest,
        "dev-dependencies",
        [origin.dependency("mesh").replace(" }", ", features = [\"testing\"] }")],
    )?;
    changes.edit("Cargo.toml", |_| Ok(manifest.to_string()))?;

    let migrations = if has_sqlx_migrations(application) {
        "sqlx::migrate!()"
    } else {
        "sqlx::migrate::Migrator::with_migrations(Vec::new())"
    };
    let values = [("service", service), ("migrations", migrations)];
    changes.create("src/mesh_service.rs", fill(template!("application/mesh_service.rs.in"), &values));
    if application.mentions("chrono") {
        steps.push(format!(
            "Sagamesh turns on the feature `time` of sqlx, whose macros then no longer choose chrono. Give sqlx the feature \
             `sqlx-toml`, and put this into sqlx.toml:\n{}",
            template!("application/sqlx.toml").trim_end()
        ));
    }
    steps.extend([START, SERVE].map(str::to_owned));
    Ok(Adoption { keys: format!("bin = {}\n", toml::Value::from(bin)), steps })
}

/// Cargo would silently build a second sqlx beside ours, and its transactions would be of another type.
fn other_sqlx(manifest: &DocumentMut) -> Option<String> {
    let version = |manifest: &Item| {
        let sqlx = manifest.get("sqlx")?;
        sqlx.get("version").unwrap_or(sqlx).as_str().map(str::to_owned)
    };
    let ours = version(manifest::third_party("sqlx")?.parse::<DocumentMut>().ok()?.as_item())?;
    let dependencies = manifest.get("dependencies").filter(|table| table.get("sqlx").is_some())?;
    let admits_ours = |theirs: String| Some(theirs.parse::<semver::VersionReq>().ok()?.matches(&ours.parse().ok()?));
    let step =
        format!("Use sqlx {ours} or a later patch of it, because the transactions of another version cannot publish.");
    (version(dependencies).and_then(admits_ours) != Some(true)).then_some(step)
}

/// Adds each of these lines whose dependency the table lacks.
fn add_missing(manifest: &mut DocumentMut, table: &str, lines: impl IntoIterator<Item = String>) -> anyhow::Result<()> {
    let wanted: DocumentMut = Vec::from_iter(lines).join("\n").parse()?;
    let dependencies = manifest.entry(table).or_insert_with(toml_edit::table).as_table_like_mut();
    let dependencies = dependencies.with_context(|| format!("`{table}` in Cargo.toml is not a table"))?;
    for (name, dependency) in wanted.iter() {
        dependencies.entry(name).or_insert_with(|| dependency.clone());
    }
    Ok(())
}

/// Diesel has folders in `migrations/`, and sqlx has files.
fn has_sqlx_migrations(application: &Application) -> bool {
    let mut entries = fs::read_dir(application.root.join("migrations")).into_iter().flatten().flatten();
    entries.any(|entry| entry.path().extension().is_some_and(|extension| extension == "sql"))
}
