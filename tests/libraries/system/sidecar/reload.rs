//! Tests `dev` and `dev database` on a program that describes itself, written with Python's standard library.

use std::process::Stdio;

use rig::{Dev, PATIENCE, Project, execute, http, until};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::io::{AsyncBufReadExt, BufReader};

const PROJECT: &str = "[project]\nname = 'clock'\n[services.clock]\ncommand = ['python3', 'clock.py']\n\
                       describe = ['python3', 'clock.py']\nmigrate = ['python3', 'clock.py', 'migrate']\n\
                       subscribers = 'subscribers.toml'\n";

/// Answers a GET with `ANSWER`, and a delivery with no events.
const PROGRAM: &str = r#"
import http.server, json, os, sys
ANSWER = "first"
DECLARED = {}
if "MESH_DESCRIPTION" in os.environ:
    json.dump({"protocol": 1, "service": "clock", **DECLARED}, open(os.environ["MESH_DESCRIPTION"], "w"))
    sys.exit()
if sys.argv[1:]:
    open("migrated.txt", "w").write(ANSWER)
    sys.exit()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self, body=ANSWER):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body.encode())
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.do_GET("")
host, port = os.environ["MESH_LISTEN"].split(":")
http.server.ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
"#;

fn clock() -> Project {
    let project = Project::without_cargo();
    project.write("mesh.toml", PROJECT);
    project.write("clock.py", PROGRAM);
    project
}

async fn answer(dev: &Dev) -> String {
    http::client().get(dev.url("clock", "")).send().await.unwrap().text().await.unwrap()
}

async fn an_added_project_has_the_variables_of_its_shell_and_reloads(dev: &Dev) {
    let mut team = dev.project.clone().env("WORD", "one");
    team.root.set_file_name("team");
    team.write("mesh.toml", &PROJECT.replace("clock", "watch"));
    team.write("watch.py", &PROGRAM.replace("clock", "watch").replace("\"first\"", "os.environ['WORD']"));
    let answer = async || http::client().get(dev.url("watch", "")).send().await.unwrap().text().await.unwrap();
    team.expect(0, "sync").await;
    team.expect(0, "dev add .").await;
    assert_eq!(answer().await, "one");
    team.replace("watch.py", "['WORD']", "['WORD'] + ' more'");
    dev.until_logged("reloaded watch", 1).await;
    assert_eq!(answer().await, "one more");
    team.env("WORD", "two").expect(0, "dev add .").await;
    assert_eq!(answer().await, "two more");
}

#[tokio::test]
async fn dev_reloads_changed_code_and_outlives_broken_code() {
    let dev = Dev::start(&clock(), "dev --without observer").await;
    dev.until_logged("list the flows", 1).await;
    let sidecar = dev.processes("clock")[1].pid;

    dev.replace("clock.py", "\"first\"", "\"second");
    dev.until_logged("SyntaxError", 1).await;
    assert_eq!(answer(&dev).await, "first");

    dev.replace("clock.py", "\"second", "\"second\"");
    dev.until_logged("reloaded clock", 1).await;
    assert_eq!((&*answer(&dev).await, &*dev.read("migrated.txt")), ("second", "second"));
    assert_ne!(dev.processes("clock")[1].pid, sidecar, "it reports the digest of the new code");
    assert!(!dev.log().contains("starting it again"), "a reload is no crash");
    an_added_project_has_the_variables_of_its_shell_and_reloads(&dev).await;

    dev.replace("clock.py", "host, port =", "sys.exit('no port')\nhost, port =");
    dev.until_logged("no port", 2).await;

    // The first event and the first subscriber of a service need a consumer, and permissions that it did not have.
    let schema = json!({ "type": "object", "properties": { "id": { "type": "string" } }, "required": ["id"] });
    let declared = json!({
        "events": [{ "type": "clock.ticked.v1", "key": "id", "schema": schema }],
        "subscribers": [{ "name": "listen", "event": "clock.ticked.v1", "mode": "reply" }],
        "publishers": { "tick": ["clock.ticked.v1"] },
    });
    dev.write("clock.py", &PROGRAM.replace("DECLARED = {}", &format!("DECLARED = {declared}")));
    dev.until_logged("reloaded clock", 2).await;
    let pool = dev.database("clock").await;
    execute(&pool, r#"select mesh.publish('clock.ticked.v1', 'a', '{"id": "a"}'::jsonb, emitter => 'tick')"#).await;
    until(&pool, "select count(*) from mesh.inbox", 1).await;
    dev.expect(0, "check --only generated").await;
    dev.replace("clock.py", "\"listen\"", "\"renamed\"");
    dev.until_logged("clock/listen is retired", 1).await;
    dev.until_logged("`meshctl sync --replace clock/listen`", 1).await;
    dev.expect(1, "check --only generated").await;
    dev.shutdown().await;
}

#[tokio::test]
async fn dev_database_is_migrated_and_ends_with_its_input() {
    let project = clock();
    assert!(project.expect(2, "dev database clocks").await.err.contains("its services are clock"));
    let mut command = project.meshctl("dev database clock");
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let line = BufReader::new(child.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    let url = line.parse::<Value>().unwrap()["url"].as_str().unwrap().to_owned();
    until(&PgPool::connect(&url).await.unwrap(), "select count(*) from mesh.outbox", 0).await;
    assert_eq!(project.read("migrated.txt"), "first");

    drop(child.stdin.take());
    assert!(tokio::time::timeout(PATIENCE, child.wait()).await.unwrap().unwrap().success());
    assert!(<sqlx::PgConnection as sqlx::Connection>::connect(&url).await.is_err());
}
