//! Runs `init` in an application in Rust, and takes the steps that it prints.

use rig::{Project, checkout};

use super::Generated;

const MANIFEST: &str = r#"[package]
name = "store-server"
version = "0.1.0"
edition = "2024"

[dependencies]
anyhow = "1" # for main
sqlx = { version = "0.8", default-features = false, features = ["postgres"] }
tokio = { version = "1", features = ["full"] }
"#;

#[test]
fn an_application_in_rust_builds_with_the_printed_lines() {
    let project = Project::new("store").env("CARGO_NET_OFFLINE", "true");
    let target = project.root.join("target");
    let build = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
    let project = Generated(project.env("CARGO_BUILD_BUILD_DIR", build).env("CARGO_TARGET_DIR", target));
    project.write("Cargo.toml", MANIFEST);
    project.write("src/main.rs", "fn main() {}\n");
    let printed = project.run(0, &format!("meshctl init . --mesh {}", checkout("").display()));
    assert!(printed.contains("1. Use sqlx 0.9"), "{printed}");
    assert!(MANIFEST.lines().all(|line| project.read("Cargo.toml").contains(line)));

    project.replace("Cargo.toml", r#""0.8""#, r#""0.9""#);
    let start = printed.lines().skip_while(|line| !line.contains("In `main`")).skip(2).take(3);
    let pool = r#"let pool = sqlx::PgPool::connect_lazy("postgres://")?;"#;
    let body = format!("{pool}{}drop(events);mesh.shutdown().await", String::from_iter(start));
    project.write(
        "src/main.rs",
        &format!("mod mesh_service;\n#[tokio::main]\nasync fn main() -> anyhow::Result<()> {{{body}}}"),
    );
    // These let the application reuse this workspace's compiled dependencies.
    let ours: toml::Table = std::fs::read_to_string(checkout("Cargo.toml")).unwrap().parse().unwrap();
    let mut workspace = format!(
        "[workspace]\nmembers = ['services/*']\npackage.edition = '2024'\ndependencies.mesh.path = {:?}\n",
        checkout("crates/mesh")
    );
    workspace += &toml::to_string(&toml::Table::from_iter([("profile".to_owned(), ours["profile"].clone())])).unwrap();
    project.write("Cargo.toml", &(project.read("Cargo.toml") + &workspace));
    project.write("Cargo.lock", &std::fs::read_to_string(checkout("Cargo.lock")).unwrap());
    project.share_dependencies();

    project.run(0, "meshctl sync");
    assert!(project.read("contracts/catalogue/store.json").contains(r#""store""#));
}
