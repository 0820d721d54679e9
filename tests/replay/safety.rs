//! A replay touches nothing outside its sandbox, and leaves nothing behind.

use std::fs;
use std::io::{ErrorKind, Write};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::time::Duration;

use sagamesh_testkit::wait;
use serde_json::Value;

use crate::project::{self, flow, lines};

pub(crate) fn signal(signal: &str, pid: u32) {
    assert!(Command::new("sh").args(["-c", &format!("kill {signal} {pid}")]).status().unwrap().success());
}

#[tokio::test]
async fn a_replay_connects_to_no_address_from_the_environment_or_project() {
    let outside = TcpListener::bind("127.0.0.1:0").unwrap();
    outside.set_nonblocking(true).unwrap();
    let project = project::shop();
    let address = outside.local_addr().unwrap();
    let smtp = format!("NOTIFICATIONS_SMTP_URL = \"smtp://{address}\"\nNOTIFICATIONS_FROM");
    project.replace("mesh.toml", "NOTIFICATIONS_FROM", &smtp);

    let mut replay = project.meshctl(&["replay", &flow("out_of_stock")]);
    for (name, scheme) in [
        ("MESH_DATABASE_URL", "postgres"),
        ("MESH_MIGRATION_DATABASE_URL", "postgres"),
        ("MESH_RELAY_DATABASE_URL", "postgres"),
        ("MESH_NATS_URL", "nats"),
        ("MESH_OTLP_ENDPOINT", "http"),
        ("NOTIFICATIONS_SMTP_URL", "smtp"),
    ] {
        replay.env(name, format!("{scheme}://{address}"));
    }
    let errors = rig::expect(0, replay).await.err;
    assert!(errors.contains("notifications does not get NOTIFICATIONS_SMTP_URL in a sandbox"), "{errors}");
    let url = format!("nats://{address}");
    project.expect(2, &["replay", &flow("out_of_stock"), "--nats-url", &url]).await.assert_printed("takes no address");
    assert_eq!(outside.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

/// A mock on loopback, which is only asked whether someone has connected.
fn mock() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

#[tokio::test]
async fn a_service_reaches_only_the_mocks_of_replay_env_unless_the_user_agrees() {
    let (provider, in_code) = mock();
    let (stand_in, named) = mock();
    let project = project::loyalty();
    let file = flow("out_of_stock");
    let calls = format!(r#"for port in {in_code} {named}; do (: > /dev/tcp/127.0.0.1/$port); done; exec "$@""#);
    let command = format!(
        "replay_env = {{ BANK_URL = 'http://127.0.0.1:{named}' }}\ncommand = ['bash', '-c', '{calls}', 'bash', "
    );
    project.replace("mesh.toml", "command = [", &command);
    let refusal = "pass `--network prefer-isolated`";

    let mut replay = project.meshctl(&["replay", &file]);
    let ended = replay.env_remove("SAGAMESH_NETWORK").output().await.unwrap();
    let errors = String::from_utf8_lossy(&ended.stderr);
    if ended.status.success() {
        assert!(stand_in.accept().is_ok(), "{errors}");
    } else {
        assert!(errors.contains(refusal), "only a machine without namespaces may refuse: {errors}");
    }
    assert!(provider.accept().is_err(), "{errors}");

    // On this PATH, the machine allows no namespace.
    fs::create_dir(project.path("bin")).unwrap();
    symlink("/bin/false", project.path("bin/unshare")).unwrap();
    let without_namespaces = |flags: &[&str]| {
        let mut replay = project.meshctl(&["replay", &file]);
        let path = format!("{}:{}", project.path("bin"), std::env::var("PATH").unwrap());
        replay.args(flags).env("PATH", path).env_remove("SAGAMESH_NETWORK");
        replay
    };
    rig::expect(2, without_namespaces(&[])).await.assert_printed(refusal);
    assert!(provider.accept().is_err());
    let agreed = rig::expect(0, without_namespaces(&["--network", "prefer-isolated"])).await;
    agreed.assert_printed("warning: the sandbox cannot have a network of its own");
    assert!(provider.accept().is_ok());
}

#[tokio::test]
async fn ctrl_c_ends_a_replay_that_is_still_reading_its_file() {
    let project = project::loyalty();
    let (reader, mut log) = std::io::pipe().unwrap();
    let mut replay = project.meshctl(&["replay", "--dry", "/dev/stdin"]).stdin(reader).spawn().unwrap();
    // This is more than a pipe holds, so the replay has begun to read when it returns. The log never ends.
    log.write_all(format!("{{\"id\":\"{}\"}}\n", "a".repeat(100)).repeat(20_000).as_bytes()).unwrap();
    signal("-INT", replay.id().unwrap());
    let ended = tokio::time::timeout(Duration::from_secs(60), replay.wait()).await.unwrap().unwrap();
    assert_eq!(ended.code(), Some(3));
}

/// The ids of a process's descendants.
fn descendants(pid: u32) -> Vec<u32> {
    let parent_of = |entry: &fs::DirEntry| {
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse::<u32>().ok()
    };
    let children = fs::read_dir("/proc").unwrap().flatten().filter(|entry| parent_of(entry) == Some(pid));
    let children: Vec<u32> = children.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    children.iter().flat_map(|child| descendants(*child)).chain(children.clone()).collect()
}

#[tokio::test]
async fn a_kept_sandbox_can_be_inspected_and_a_kill_leaves_nothing_behind() {
    let project = project::loyalty();
    let file = flow("out_of_stock");
    let mut replay =
        project.meshctl(&["replay", &file, "--keep", "--json"]).into_std().stdout(Stdio::piped()).spawn().unwrap();
    let mut printed = serde_json::Deserializer::from_reader(replay.stdout.take().unwrap()).into_iter::<Value>();
    let report = printed.next().unwrap().unwrap();
    let sandbox = &report["sandbox"];
    let flow_id = report["files"][0]["flows"][0]["flow_id"].as_str().unwrap();
    let state = sandbox["state_dir"].as_str().unwrap();

    let timeline = project.run(&["flows", "show", flow_id, "--json", "--state-dir", state]).await;
    let database = sqlx::PgPool::connect(sandbox["services"]["loyalty"][0]["database_url"].as_str().unwrap()).await;
    let award =
        sqlx::query_as::<_, (i64, bool)>("select points, taken_back from award").fetch_all(&database.unwrap()).await;
    let processes = descendants(replay.id());
    replay.kill().unwrap();
    replay.wait().unwrap();

    assert_eq!(report["passed"], true, "{report}");
    assert_eq!(award.unwrap(), [(19, true)]);
    let timeline: Value = serde_json::from_str(&timeline.out).unwrap();
    assert_eq!(timeline["facts"][0]["id"], lines(&file, "event")[0]["headers"]["ce-id"]);
    assert!(processes.len() > 3, "{processes:?}");
    let lives = |pid: &&u32| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    let gone = || async {
        let left: Vec<&u32> = processes.iter().filter(lives).collect();
        (left.is_empty() && fs::metadata(state).is_err()).then_some(()).ok_or(format!("{left:?}"))
    };
    wait::until("the end of the sandbox", Duration::from_secs(60), gone).await.unwrap();
}
