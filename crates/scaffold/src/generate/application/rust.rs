//! Adopts an application in Rust.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use cli_base::outcome::Failure;
use semver::{Version, VersionReq};
use serde::Deserialize;
use toml_edit::DocumentMut;

use super::Application;
use super::progress::Progress;
use crate::generate::changes::{Changes, Report};
use crate::generate::manifest::{self, Origin};
use crate::generate::{fill, template};

/// The crates that events and subscribers refer to.
const THIRD_PARTY: [&str; 3] = ["schemars", "serde", "sqlx"];

const START: &str = "In `main`, before logging is set up, and with your own pool:\n\
    mod mesh_service;\n\
    let service = mesh_service::service().exit_on_subcommand().await;\n\
    let mesh = service.start(sagamesh::config::Config::from_env()?, &pool).await?;\n\
    let events = mesh.publisher(\"api\");";
const SERVE: &str = "Take the database from MESH_DATABASE_URL, and listen on MESH_LISTEN. With axum, merge `mesh.routes()` into your \
    router.\nWith another framework, answer /livez, /readyz and /metrics with `mesh.probe(path)`. End with `mesh.shutdown().await?`.";

/// The output of `cargo metadata`, which also knows what a package inherits from its workspace.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
    default_run: Option<String>,
    targets: Vec<Target>,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    req: String,
}

pub(super) fn adopt(
    application: &Application,
    service: &str,
    mesh: Option<&str>,
    progress: &mut Progress,
) -> anyhow::Result<Report> {
    let package = Package::of(application)?;
    let bin = package.program(service)?;
    let origin = Origin::choose(mesh)?;
    let mut changes = Changes::new(&application.root);
    changes.edit("Cargo.toml", |text| with_dependencies(text, &origin))?;
    let migrations = if has_sqlx_migrations(application) {
        "sqlx::migrate!()"
    } else {
        "sqlx::migrate::Migrator::with_migrations(Vec::new())"
    };
    let values = [("service", service), ("migrations", migrations)];
    changes.create("src/mesh_service.rs", fill(template!("application/mesh_service.rs.in"), &values));
    let report = application.write(changes, service, &format!("bin = {}\n", toml::Value::from(bin)))?;

    if let Some(ours) = our_sqlx()
        && package.has_other_sqlx(&ours)
    {
        progress.wait_for(format!(
            "Use sqlx {ours} or a later patch of it, because the transactions of another version cannot publish."
        ));
    }
    if package.requirements("sqlx").next().is_some() && package.requirements("chrono").next().is_some() {
        progress.wait_for(format!(
            "Sagamesh turns on the feature `time` of sqlx, whose macros then no longer choose chrono. Give sqlx the feature \
             `sqlx-toml`, and put this into sqlx.toml:\n{}",
            template!("application/sqlx.toml").trim_end()
        ));
    }
    // `sync` builds with these arguments, and so compiles no dependency again.
    progress.run("Build the application with its new dependencies", &["cargo", "build", "--workspace", "--bin", bin]);
    if matches!(origin, Origin::Folder(_)) {
        progress.leave(
            "Cargo.toml names the crates of Sagamesh by their path on this machine. For other machines and for a Dockerfile,\n\
             name them by a git URL or a registry's version.",
        );
    }
    progress.leave(START);
    progress.leave(SERVE);
    Ok(report)
}

impl Package {
    fn of(application: &Application) -> anyhow::Result<Self> {
        let mut cargo = Command::new("cargo");
        cargo.args(["metadata", "--no-deps", "--format-version", "1"]).current_dir(&application.root);
        let listed = cargo.output().context("cannot run cargo")?;
        anyhow::ensure!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr).trim_end());
        let Metadata { packages } =
            serde_json::from_slice(&listed.stdout).context("cannot read what `cargo metadata` printed")?;
        let own = packages.into_iter().find(|package| package.manifest_path.parent() == Some(&application.root));
        own.ok_or_else(|| {
            Failure::usage(
                "this Cargo.toml is a workspace's: run `meshctl init` in the folder of the program's package",
            )
        })
    }

    /// The binary that is named like the service, or else the one that `cargo run` would take.
    fn program(&self, service: &str) -> anyhow::Result<&str> {
        let binaries = self.targets.iter().filter(|target| target.kind.iter().any(|kind| kind == "bin"));
        let names = Vec::from_iter(binaries.map(|target| target.name.as_str()));
        let named = names.iter().copied().find(|name| name.replace('-', "_") == service);
        match (named.or(self.default_run.as_deref()), names.as_slice()) {
            (Some(name), _) | (None, &[name]) => Ok(name),
            (None, []) => Err(Failure::usage("this package has no binary: run `meshctl init` in that of the program")),
            (None, _) => Err(Failure::usage(format!(
                "this package has the binaries {}: name one with --service, or with `default-run` in Cargo.toml",
                names.join(", ")
            ))),
        }
    }

    fn requirements<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.dependencies.iter().filter(move |it| it.name == name).map(|it| it.req.as_str())
    }

    /// Cargo would silently build a second sqlx beside ours, and its transactions would be of another type.
    fn has_other_sqlx(&self, ours: &Version) -> bool {
        self.requirements("sqlx").any(|theirs| !VersionReq::parse(theirs).is_ok_and(|it| it.matches(ours)))
    }
}

fn our_sqlx() -> Option<Version> {
    let line: DocumentMut = manifest::third_party("sqlx")?.parse().ok()?;
    line.get("sqlx")?.get("version")?.as_str()?.parse().ok()
}

fn with_dependencies(text: &str, origin: &Origin) -> anyhow::Result<String> {
    let mut manifest: DocumentMut = text.parse()?;
    let ours = ["sagamesh", "sagamesh-contracts"].map(|name| origin.dependency(name));
    let others = THIRD_PARTY.into_iter().filter_map(manifest::third_party);
    add_missing(&mut manifest, "dependencies", ours.into_iter().chain(others))?;
    let for_tests = origin.dependency("sagamesh").replace(" }", ", features = [\"testing\"] }");
    add_missing(&mut manifest, "dev-dependencies", [for_tests])?;
    Ok(manifest.to_string())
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
