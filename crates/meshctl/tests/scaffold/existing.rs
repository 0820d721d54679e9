//! Runs `init .` in repositories with their real tools. Each builds and passes its own tests before and after.

mod python;
mod rust;
mod typescript;

use rig::{Dev, Project, expect, until};
use sagamesh_testkit::{Postgres, PostgresOptions};
use serde_json::json;

/// A repository with these files, whose commands find the tools in the folder `bin` beside it.
fn repository(files: &[(&str, &str)]) -> Project {
    let project = Project::new("store");
    files.iter().for_each(|(name, text)| project.write(name, text));
    let inherited = std::env::var_os("PATH").unwrap();
    let path = [project.home.path().join("bin")].into_iter().chain(std::env::split_paths(&inherited));
    project.env("PATH", std::env::join_paths(path).unwrap()).env("MESHCTL", super::MESHCTL)
}

/// A folder of a repository.
fn member(repository: &Project, folder: &str) -> Project {
    let mut member = repository.clone();
    member.root.push(folder);
    member
}

/// Runs a script that has to succeed, and returns its output.
async fn shell(project: &Project, script: &str) -> String {
    let mut command = project.command("sh");
    command.args(["-ec", script]).env_remove("VIRTUAL_ENV");
    expect(0, command).await.out
}

/// Runs `init`, which has to get as far as `sync`. `check` builds the application and runs its tests. Returns the printed steps.
async fn adopt(application: &Project, service: &str, check: &str) -> String {
    shell(application, check).await;
    let printed = application.expect(0, &format!("init . --service {service}")).await.out;
    assert!(printed.contains("  meshctl sync\n\nThese steps are left"), "{printed}");
    application.expect(0, "check --only generated").await;
    shell(application, check).await;

    // A clone in another folder can install it.
    let clone = "git add --all :/; git ls-files :/ | grep vendor/sagamesh-; ! git grep -F \"$(git rev-parse --show-toplevel)\" -- :/";
    shell(application, clone).await;
    assert_eq!(application.json(0, "upgrade --dry-run").await["steps"], json!([]));
    assert!(application.expect(2, "init .").await.err.contains("has a mesh.toml already"));
    printed
}

/// The lines of code in the step whose first line ends with this text.
fn code_of_step(printed: &str, end: &str) -> String {
    let lines = printed.lines().skip_while(|line| !line.ends_with(end)).skip(1);
    let code = String::from_iter(lines.take_while(|line| line.starts_with(' ')).flat_map(|line| [line.trim(), "\n"]));
    assert!(!code.is_empty(), "no step ends with `{end}`:\n{printed}");
    code
}

/// Checks that a request to the application reaches its subscriber. Returns the mesh, which still runs.
async fn sell(application: &Project) -> Dev {
    let dev = Dev::start(application, "dev --without observer").await;
    dev.post("store", "/sales/s1", json!({})).await;
    until(&dev.database("store").await, "select count(*) from mesh.inbox", 1).await;
    dev
}

/// Runs a test of the application that publishes one event, on an empty database at `TEST_DATABASE_URL`.
async fn publishes_in_its_own_test(application: &Project, script: &str) {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    postgres.create_role_database("tests", "tests").await.unwrap();
    let url = postgres.url_for("tests", "tests");
    shell(&application.clone().env("TEST_DATABASE_URL", &url), script).await;
    until(&sqlx::PgPool::connect(&url).await.unwrap(), "select count(*) from mesh.outbox_events", 1).await;
}
