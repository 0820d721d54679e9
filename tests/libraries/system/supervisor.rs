//! Stops `meshctl run` in the ways that process managers do.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use rig::http::{self, reserve_port};
use rig::{PATIENCE, Project, until};
use rustix::process::{Pid, Signal, getpgid, kill_process, kill_process_group};
use sagamesh_testkit::process::{family, is_alive};
use sagamesh_testkit::{ChildProcess, Program, install, wait};
use sqlx::PgPool;

use crate::MESHCTL;
use crate::suite::language::{add_to_python_path, python_project};

/// Its call and its route `slow` note their start in a file, and last until the test makes another.
const BANK: &str = r#"
import os, time
from pathlib import Path
from sagamesh import Call, Event, Service
from sagamesh.psycopg import Psycopg, Tx
class Asked(Event, service="bank", key="id", entry=True):
    id: str
class Charged(Event, service="bank", key="id", end=True):
    id: str
service = Service("bank", Psycopg())
def hold(what: str, id: str) -> None:
    with open(f"{what}-{id}", "a") as notes:
        notes.write("begun")
    while not Path(f"release-{id}").exists():
        time.sleep(0.02)
@service.operation("POST /ask/{id}")
def ask(tx: Tx[Asked], id: str) -> None:
    tx.publish(Asked(id=id))
@service.operation("POST /slow/{id}")
def slow(tx: Tx, id: str) -> None:
    hold("request", id)
def record(tx: Tx[Charged], event: Asked, result: str) -> None:
    tx.publish(Charged(id=event.id))
@service.call(record=record, timeout="25s", backoff="10ms")
def charge(call: Call, event: Asked) -> str:
    hold("call", event.id)
    return "charged"
service.main()
"#;
/// Like `npm start`, this script neither replaces itself with its server nor passes a signal on.
const START: &str = "echo $PPID > run.pid\npython3 bank.py\nexit $?\n";
const PROJECT: &str = "project.name = 'bank'\n[services.bank]\ncommand = ['sh', 'start.sh']\n\
                       describe = ['python3', 'bank.py', 'describe']\nsubscribers = 'bank.toml'\n";
/// honcho kills its processes five seconds after a signal, which a busy machine may need for a drain.
const HONCHO: &str = "import honcho.command, honcho.manager; honcho.manager.KILL_WAIT = 120; honcho.command.main()";

#[derive(Debug, Clone, Copy)]
enum Receiver {
    /// Only `meshctl run`, as in a container.
    Parent,
    /// Its process group, as honcho does when it is stopped.
    Group,
    /// Every process, as systemd and Heroku do.
    Each,
}

fn pid(raw: u32) -> Pid {
    Pid::from_raw(raw.cast_signed()).unwrap()
}

/// `meshctl run` and its descendants. honcho gives them a session of their own, so a failed test has to end them itself.
struct Tree(Vec<u32>);

impl Tree {
    fn of(project: &Project) -> Self {
        Self(family(project.read("run.pid").trim().parse().unwrap()))
    }

    fn terminate(&self, receiver: Receiver) {
        let run = pid(self.0[0]);
        match receiver {
            Receiver::Parent => kill_process(run, Signal::TERM).unwrap(),
            Receiver::Group => kill_process_group(getpgid(Some(run)).unwrap(), Signal::TERM).unwrap(),
            // The children come first, which is the harder order.
            Receiver::Each => self.alive().rev().for_each(|process| _ = kill_process(pid(process), Signal::TERM)),
        }
    }

    fn alive(&self) -> impl DoubleEndedIterator<Item = u32> {
        self.0.iter().copied().filter(|process| is_alive(*process))
    }

    async fn until_gone(&self) {
        let gone = wait::until("every process to end", PATIENCE, || async { self.alive().next().map_or(Ok(()), Err) });
        gone.await.unwrap();
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        self.alive().for_each(|process| _ = kill_process(pid(process), Signal::KILL));
    }
}

async fn until_exists(project: &Project, file: &str) {
    wait::until(file, PATIENCE, || async { fs::metadata(project.root.join(file)) }).await.unwrap();
}

async fn post(url: String) -> reqwest::Result<reqwest::Response> {
    http::client().post(url).send().await?.error_for_status()
}

/// Starts a manager, and returns when a call for this key is in flight.
async fn start(project: &Project, manager: Program, api: &str, key: &str) -> (ChildProcess, Tree) {
    let manager = project.variables.iter().fold(manager, |program, (name, value)| program.env(name, value));
    let manager = ChildProcess::spawn(manager.current_dir(&project.root).env("PYTHONUNBUFFERED", "1")).unwrap();
    let asked = wait::until("the service to accept a request", PATIENCE, || async {
        assert!(manager.is_running(), "{}", manager.log_tail(40));
        post(format!("{api}/ask/{key}")).await
    });
    asked.await.unwrap();
    let tree = Tree::of(project);
    until_exists(project, &format!("call-{key}")).await;
    (manager, tree)
}

#[tokio::test]
async fn under_honcho_each_stop_drains_leaves_no_process_and_repeats_no_call() {
    let port = reserve_port();
    let listen = format!("localhost:{}", port.local_addr().unwrap().port());
    let api = format!("http://{}", port.local_addr().unwrap());
    let mut project = python_project().await.env("MESH_LISTEN", listen);
    add_to_python_path(&mut project, install::python_packages("honcho==2.0.0").await.unwrap());
    for (file, text) in [("mesh.toml", PROJECT), ("bank.py", BANK), ("start.sh", START)] {
        project.write(file, text);
    }
    project.write("Procfile", &format!("web: exec {MESHCTL} run bank --migrate\n"));
    project.expect(0, "sync").await;
    let (_nats, postgres) = project.start_servers("bank").await;
    project.expect(0, "streams apply").await;

    let receivers = [Receiver::Parent, Receiver::Group, Receiver::Each];
    let stops = Vec::from_iter(receivers.into_iter().flat_map(|receiver| [(receiver, 1), (receiver, 2)]));
    for (receiver, times) in &stops {
        let key = format!("{receiver:?}-{times}");
        let honcho = Program::new("honcho", "python3").args(["-c", HONCHO, "start"]);
        let (honcho, tree) = start(&project, honcho, &api, &key).await;
        let request = tokio::spawn(post(format!("{api}/slow/{key}")));
        until_exists(&project, &format!("request-{key}")).await;
        match receiver {
            Receiver::Group => honcho.term(),
            _ => tree.terminate(*receiver),
        }
        let draining = wait::until("the drain", PATIENCE, || async {
            let log = honcho.log_tail(100);
            if log.contains("draining in-flight work") { Ok(()) } else { Err(log) }
        });
        draining.await.unwrap();
        if *times == 2 {
            tree.terminate(*receiver);
        }
        project.write(&format!("release-{key}"), "");
        assert!(request.await.unwrap().is_ok(), "{key}: {}", honcho.log_tail(40));
        honcho.wait_exit(PATIENCE).await.unwrap();
        assert!(honcho.log_tail(5).contains("stopped (rc=0)"), "{key}: {}", honcho.log_tail(40));
        tree.until_gone().await;
    }

    // The last run records the answers that were stored while a program was already gone.
    let nohup = Program::new("nohup", "nohup").args([MESHCTL, "run", "bank"]);
    let (run, tree) = start(&project, nohup, &api, "hang-up").await;
    run.hang_up();
    for key in ["hang-up", "later"] {
        project.write(&format!("release-{key}"), "");
    }
    post(format!("{api}/ask/later")).await.unwrap();
    let pool = PgPool::connect(&postgres.url("bank")).await.unwrap();
    until(&pool, "select count(*) from mesh.outbox_sent where event_type ~ 'charged'", stops.len() + 2).await;
    for (receiver, times) in stops {
        assert_eq!(project.read(&format!("call-{receiver:?}-{times}")), "begun", "{receiver:?}, {times} times");
    }
    assert!(!run.log_tail(200).contains("draining"), "{}", run.log_tail(200));
    run.kill9().await;
    tree.until_gone().await;
}

#[tokio::test]
async fn the_binary_of_a_workspace_is_killed_in_time_although_nobody_reads_its_log() {
    let mut project = Project::without_cargo().env("MESH_DRAIN_SECONDS", "1");
    project.write("Cargo.toml", "[workspace]\n");
    project.write("till/mesh.toml", "project.name = 'till'\nservices.till.database = false\n");
    project.write("target/release/till", "#!/bin/sh\ntrap '' TERM\necho $PPID > run.pid\ntouch started\nyes >&2\n");
    fs::set_permissions(project.root.join("target/release/till"), fs::Permissions::from_mode(0o755)).unwrap();
    project.root.push("till");
    let mut run = project.meshctl("run till").stderr(Stdio::piped()).spawn().unwrap();
    until_exists(&project, "started").await;
    let tree = Tree::of(&project);
    tree.terminate(Receiver::Parent);
    tree.until_gone().await;
    assert_eq!(run.wait().await.unwrap().code(), Some(1));
}
