//! Runs the program `sidecar`. The tests of `meshctl` cover deliveries, which run the same code.

use std::convert::Infallible;
use std::process::Output;

use sqlx::{Connection, PgConnection};
use tokio::process::Command;

fn sidecar(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sidecar"));
    command.args(line.split_whitespace()).env_clear().kill_on_drop(true);
    command
}

fn printed(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[tokio::test]
async fn the_command_of_the_chart_migrates_a_database() {
    let database = sagamesh_testkit::database("empty", |_| async { Ok::<_, Infallible>(()) }).await.unwrap();
    let url = database.url();
    let output = sidecar("sidecar notes migrate").env("MESH_DATABASE_URL", url).output().await.unwrap();
    assert!(output.status.success(), "{}", printed(&output));

    let mut connection = PgConnection::connect(url).await.unwrap();
    let has_outbox = sqlx::query_scalar::<_, bool>("select to_regclass('mesh.outbox') is not null");
    assert!(has_outbox.fetch_one(&mut connection).await.unwrap());
}

#[tokio::test]
async fn flags_before_the_name_are_the_programs_and_those_after_it_the_services() {
    for (line, code, expected) in [
        ("--version", 0, concat!("sidecar ", env!("CARGO_PKG_VERSION"))),
        ("--help", 0, "MESH_SUBSCRIBERS_TOML"),
        ("sidecar --help", 0, "MESH_SUBSCRIBERS_TOML"),
        ("notes --help", 0, "--database-url"),
        ("sidecar notes --help", 0, "--database-url"),
        ("", 2, "<SERVICE>"),
        ("sidecar", 2, "<SERVICE>"),
        ("--listen 127.0.0.1:0 notes", 2, "--listen"),
        ("Notes", 2, "\"Notes\" cannot name a service"),
    ] {
        let output = sidecar(line).output().await.unwrap();
        let text = printed(&output);
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        assert!(text.contains(expected), "{line}: {text}");
    }
}
