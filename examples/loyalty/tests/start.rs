//! Start-up diagnostics: run against real servers, a misconfigured service names the problem.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use sagamesh_testkit::{Nats, NatsOptions, NatsUser, TestDatabase};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

/// The timeout of every wait; only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

/// The service's command with these variables, and without any inherited `MESH_` variable.
fn loyalty(arguments: &[&str], variables: &[(&str, String)]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loyalty"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("MESH_")) {
        command.env_remove(name);
    }
    command.args(arguments).envs(variables.iter().map(|(name, value)| (name, value)));
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs a start that must fail, and returns its exit code and standard error.
async fn refused(variables: &[(&str, String)]) -> (i32, String) {
    let ended = timeout(PATIENCE, loyalty(&[], variables).output()).await;
    let ended = ended.unwrap().unwrap();
    (ended.status.code().unwrap(), String::from_utf8(ended.stderr).unwrap())
}

/// Starts the service and waits until its log contains each of `parts`.
async fn wait_for_log(variables: &[(&str, String)], parts: &[&str]) {
    let mut process = loyalty(&[], variables).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let mut log = Vec::new();
    let all = async {
        while !parts.iter().all(|part| log.iter().any(|line: &String| line.contains(part))) {
            log.push(lines.next_line().await.unwrap().unwrap());
        }
    };
    let in_time = timeout(PATIENCE, all).await.is_ok();
    assert!(in_time, "{parts:?} was not logged:\n{}", log.join("\n"));
}

/// An empty database. If `migrated`, the service's own `migrate` subcommand has run on it.
async fn database(migrated: bool) -> TestDatabase {
    let database = sagamesh_testkit::database("empty", |_| async { Ok::<_, std::io::Error>(()) }).await.unwrap();
    if migrated {
        let url = [("MESH_DATABASE_URL", database.url().to_owned())];
        assert!(loyalty(&["migrate"], &url).status().await.unwrap().success());
    }
    database
}

/// The declared user, without the subjects that contain `missing`.
fn user(missing: Option<&str>) -> NatsUser {
    let users: Value = serde_json::from_str(include_str!("../nats/users.json")).unwrap();
    let user = &users["users"][0];
    let subjects = |kind: &str| -> Vec<String> {
        let allowed = user["permissions"][kind]["allow"].as_array().unwrap().iter();
        let allowed = allowed.map(|subject| subject.as_str().unwrap().to_owned());
        allowed.filter(|subject| !missing.is_some_and(|part| subject.contains(part))).collect()
    };
    NatsUser::new("loyalty")
        .publish(subjects("publish"))
        .subscribe(subjects("subscribe"))
        .inbox_prefix(user["inbox_prefix"].as_str().unwrap())
}

/// Starts a NATS server with the shop's stream and this durable consumer, if any.
async fn nats(user: NatsUser, durable: Option<&Value>) -> Nats {
    let nats = Nats::start(NatsOptions::new().users([user])).await.unwrap();
    let declared = sagamesh_testkit::scratch::dir("declared").unwrap();
    std::fs::create_dir(declared.path().join("consumers")).unwrap();
    let write = |path: &str, value: &Value| std::fs::write(declared.path().join(path), value.to_string()).unwrap();
    write("stream.json", &read("../../nats/stream.json"));
    if let Some(durable) = durable {
        write("consumers/loyalty.json", durable);
    }
    nats.apply(declared.path()).await.unwrap();
    nats
}

fn read(path: &str) -> Value {
    serde_json::from_slice(&std::fs::read(Path::new(path)).unwrap()).unwrap()
}

fn durable() -> Value {
    read("nats/consumers/loyalty.json")
}

fn variables(database: &TestDatabase, nats: &Nats) -> Vec<(&'static str, String)> {
    vec![
        ("MESH_DATABASE_URL", database.url().to_owned()),
        ("MESH_NATS_URL", nats.url()),
        ("MESH_NATS_CREDS", nats.creds_file("loyalty").unwrap().to_str().unwrap().to_owned()),
        ("MESH_LISTEN", "127.0.0.1:0".to_owned()),
    ]
}

#[tokio::test]
async fn a_missing_or_drifted_consumer_fails_the_start_with_a_remedy() {
    let database = database(true).await;
    let without_stream = Nats::start(NatsOptions::new().users([user(None)])).await.unwrap();
    let without_durable = nats(user(None), None).await;
    let mut drifted = durable();
    drifted["max_deliver"] = json!(5);
    let drifted = nats(user(None), Some(&drifted)).await;
    for (nats, reason, remedy) in [
        (without_stream, "durable consumer `loyalty` on stream EVT does not exist", "run `meshctl streams apply`"),
        (without_durable, "durable consumer `loyalty` on stream EVT does not exist", "run `meshctl streams apply`"),
        (drifted, "has drifted: max_deliver is 5", "run `meshctl streams diff`"),
    ] {
        let (code, stderr) = refused(&variables(&database, &nats)).await;
        assert!(code == 3 && stderr.contains(reason) && stderr.contains(remedy), "{code}: {stderr}");
    }
}

#[tokio::test]
async fn a_missing_permission_is_named_by_its_subject() {
    let database = database(true).await;
    let nats = nats(user(Some("CONSUMER.INFO")), Some(&durable())).await;
    wait_for_log(&variables(&database, &nats), &["refused an operation", "$JS.API.CONSUMER.INFO.EVT.loyalty"]).await;
}

#[tokio::test]
async fn an_older_schema_is_refused_and_a_newer_one_is_logged() {
    let nats = nats(user(None), Some(&durable())).await;
    let older = database(false).await;
    let (code, stderr) = refused(&variables(&older, &nats)).await;
    assert!(code == 3 && stderr.contains("the schema is older than this build: "), "{code}: {stderr}");
    assert!(stderr.contains("0001 loyalty") && stderr.contains("run `loyalty migrate` first"), "{stderr}");

    let newer = database(true).await;
    sqlx::query(
        "insert into _sqlx_migrations (version, description, success, checksum, execution_time)
         values (9000, 'of a later build', true, '', 0)",
    )
    .execute(newer.pool())
    .await
    .unwrap();
    wait_for_log(&variables(&newer, &nats), &["the schema is newer than this build", "pulling"]).await;
}

#[tokio::test]
async fn configuration_errors_are_reported_together() {
    let database = database(true).await;
    let nats = nats(user(None), Some(&durable())).await;
    let mut mistaken = variables(&database, &nats);
    mistaken.extend([("MESH_NATS_CRED", "secret".to_owned()), ("MESH_RELAY", "outside".to_owned())]);
    let (code, stderr) = refused(&mistaken).await;
    assert_eq!(code, 2, "{stderr}");
    assert!(stderr.contains("MESH_NATS_CRED: unknown variable; did you mean MESH_NATS_CREDS?"), "{stderr}");
    assert!(stderr.contains("MESH_RELAY=\"outside\": expected `inside` or `off`"), "{stderr}");
    assert!(!stderr.contains("secret"), "{stderr}");

    let mut short_retention = variables(&database, &nats);
    short_retention.push(("MESH_INBOX_RETENTION_DAYS", "14".to_owned()));
    let (code, stderr) = refused(&short_retention).await;
    assert!(code == 3 && stderr.contains("MESH_INBOX_RETENTION_DAYS=14 is shorter"), "{code}: {stderr}");
}

/// A correct setup starts, and the declared user lacks no permission.
#[tokio::test]
async fn a_correct_setup_starts_without_permission_errors() {
    let database = database(true).await;
    let nats = nats(user(None), Some(&durable())).await;
    let mut process = loyalty(&[], &variables(&database, &nats)).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let pulling = async {
        loop {
            let line = lines.next_line().await.unwrap().unwrap();
            assert!(!line.contains("refused an operation"), "{line}");
            if line.contains("pulling") {
                break;
            }
        }
    };
    timeout(PATIENCE, pulling).await.unwrap();
}
