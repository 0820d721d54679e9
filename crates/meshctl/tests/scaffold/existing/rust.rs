//! An application in Rust.

use std::path::Path;

use rig::{Project, checkout};

use super::member;
use crate::Generated;

const MANIFEST: &str = r#"[package]
name = "store-server"
version = "0.1.0"
edition.workspace = true

[dependencies]
anyhow = "1" # for main
sqlx.workspace = true
tokio = { version = "1", features = ["full"] }
"#;

const TEST: &str =
    "#[test]\nfn it_runs() { assert!(Path::new(\"Cargo.toml\").exists()); }\n#[cfg(test)]\nuse std::path::Path;\n";

/// It has our lock file, profiles and features, so that it reuses our compiled dependencies.
fn workspace() -> Generated {
    let project = Project::new("store").env("CARGO_NET_OFFLINE", "true");
    let target = project.root.join("target");
    let build = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let project = Generated(project.env("CARGO_BUILD_BUILD_DIR", build).env("CARGO_TARGET_DIR", target));
    let ours: toml::Table = std::fs::read_to_string(checkout("Cargo.toml")).unwrap().parse().unwrap();
    let profiles = toml::Table::from_iter([("profile".to_owned(), ours["profile"].clone())]);
    let manifest = format!(
        "[workspace]\nresolver = '3'\nmembers = ['services/*']\npackage.edition = '2024'\ndependencies.sagamesh.path = {:?}\n\
         dependencies.sqlx = {{ version = '0.9', default-features = false, features = ['postgres'] }}\n{profiles}",
        checkout("crates/mesh")
    );
    project.write("Cargo.toml", &manifest);
    project.write("Cargo.lock", &std::fs::read_to_string(checkout("Cargo.lock")).unwrap());
    project.share_dependencies();
    project
}

#[test]
fn a_member_of_a_cargo_workspace() {
    let workspace = workspace();
    let store = Generated(member(&workspace, "services/store"));
    store.write("Cargo.toml", MANIFEST);
    store.write("src/main.rs", &format!("fn main() {{}}\n{TEST}"));
    let test = || assert!(workspace.run(0, "cargo test --workspace --bins").contains("1 passed"));
    test();
    let printed = store.run(0, &format!("meshctl init . --mesh {}", checkout("").display()));
    assert!(printed.contains("have succeeded:\n  cargo build --workspace --bin store-server\n"), "{printed}");
    assert!(MANIFEST.lines().all(|line| store.read("Cargo.toml").contains(line)));
    test();

    let start = super::code_of_step(&printed, "with your own pool:");
    let (module, start) = start.split_once('\n').unwrap();
    let pool = r#"let pool = sqlx::PgPool::connect_lazy("postgres://")?;"#;
    let body = format!("{pool}{start}drop(events);mesh.shutdown().await");
    store.write("src/main.rs", &format!("{module}\n#[tokio::main]\nasync fn main() -> anyhow::Result<()> {{{body}}}"));
    store.run(0, "meshctl sync");
    assert!(store.read("contracts/catalogue/store.json").contains(r#""store""#));
}
