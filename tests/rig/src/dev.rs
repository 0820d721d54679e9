//! A run of `meshctl dev`.

use std::fs;
use std::ops::Deref;
use std::path::PathBuf;

use client::target::{DevRecord, ObserverRecord, ServiceRecord};
use rustix::process::{Pid, Signal, kill_process};
use sagamesh_testkit::{ChildProcess, wait};
use serde_json::Value;
use sqlx::PgPool;

use crate::{PATIENCE, Project, http};

/// The run of `meshctl dev` in one state directory. It is stopped when this is dropped, so also when the test fails.
///
/// It dereferences to a clone of its project, whose commands go to this run.
#[derive(Debug)]
pub struct Dev {
    supervisor: Option<ChildProcess>,
    /// The state directory.
    pub state: PathBuf,
    /// The clone of the project.
    pub project: Project,
}

impl Dev {
    /// Runs a line such as `dev --no-build` as a child process, and waits until the mesh is ready.
    pub async fn start(project: &Project, line: &str) -> Self {
        let mut dev = Self::new(project);
        dev.spawn(line).await;
        dev
    }

    /// Starts nothing, for a test that enters `dev --detach` itself.
    pub fn new(project: &Project) -> Self {
        Self::in_directory(project, project.home.path().join("state"))
    }

    /// Like [`Dev::new`], with another state directory.
    pub fn in_directory(project: &Project, state: PathBuf) -> Self {
        Self { supervisor: None, project: project.clone().env("MESH_STATE_DIR", &state), state }
    }

    /// Like [`Dev::new`], but commands name the run with `--state-dir`, which their child processes do not inherit.
    pub fn named_by_flag(project: &Project) -> Self {
        let state = project.home.path().join("state");
        let mut project = project.clone();
        project.flags = vec!["--state-dir".into(), (&state).into()];
        Self { supervisor: None, project, state }
    }

    /// Like [`Dev::start`], on the data that an earlier run has left.
    pub async fn spawn(&mut self, line: &str) {
        self.supervisor = Some(ChildProcess::spawn(self.program(line)).unwrap());
        let started = wait::until("dev.json", PATIENCE, || async {
            assert!(self.supervisor().is_running(), "{}", self.log());
            fs::metadata(self.state.join("dev.json"))
        });
        started.await.unwrap();
    }

    /// Asks the supervisor to stop, and checks that it ends without an error.
    pub async fn shutdown(&self) {
        assert!(self.supervisor().shutdown(PATIENCE).await.success(), "{}", self.log());
    }

    /// The process of `meshctl dev`, which a detached run does not have.
    pub fn supervisor(&self) -> &ChildProcess {
        self.supervisor.as_ref().unwrap()
    }

    /// The supervisor's output.
    pub fn log(&self) -> String {
        self.supervisor().log_tail(500)
    }

    /// Waits until the supervisor has printed a text this many times.
    pub async fn until_logged(&self, text: &str, times: usize) {
        let logged = wait::until(text, PATIENCE, || async {
            let log = self.log();
            assert!(self.supervisor().is_running(), "{log}");
            if log.matches(text).count() >= times { Ok(()) } else { Err(log) }
        });
        logged.await.unwrap();
    }

    /// The project, with the program `shop` in place of `meshctl`.
    pub fn shop(&self) -> Project {
        Project { meshctl: crate::last_built("shop"), ..self.project.clone() }
    }

    /// The current content of `dev.json`.
    pub fn record(&self) -> DevRecord {
        serde_json::from_slice(&fs::read(self.state.join("dev.json")).unwrap()).unwrap()
    }

    /// The run's own observer.
    pub fn observer(&self) -> ObserverRecord {
        self.record().observer.unwrap()
    }

    /// A service's processes: its programs, and then its sidecars.
    pub fn processes(&self, service: &str) -> Vec<ServiceRecord> {
        self.record().services.remove(service).unwrap()
    }

    /// Sends a signal to one of [`Dev::processes`]. The supervisor restarts a process that ends.
    pub fn signal(&self, service: &str, index: usize, signal: Signal) {
        let pid = self.processes(service)[index].pid.try_into().unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }

    /// Connects to a service's database.
    pub async fn database(&self, service: &str) -> PgPool {
        PgPool::connect(&self.processes(service).remove(0).database_url.unwrap()).await.unwrap()
    }

    /// The address of a path of a service.
    pub fn url(&self, service: &str, path: &str) -> String {
        self.processes(service).remove(0).http_url + path
    }

    /// Like [`http::post`], to a service.
    pub async fn post(&self, service: &str, path: &str, body: Value) -> Value {
        http::post(&self.url(service, path), body).await
    }

    /// Waits until these services have acknowledged every event, so that no duplicate is still to come.
    pub async fn until_acknowledged(&self, services: &[&str]) {
        let below = |parents: Vec<Value>, list: &str| {
            parents.iter().filter_map(|it| it[list].as_array().cloned()).flatten().collect()
        };
        let is_idle = |consumer: &Value| consumer["num_ack_pending"] == 0 && consumer["num_pending"] == 0;
        let are_idle = |report: &Value| {
            let levels = ["account_details", "stream_detail", "consumer_detail"];
            let consumers = levels.into_iter().fold(vec![report.clone()], below);
            services.iter().all(|service| consumers.iter().any(|it| it["name"] == *service && is_idle(it)))
        };
        http::until(&format!("{}/jsz?consumers=true", self.record().nats.monitor_url), are_idle).await;
    }
}

impl Deref for Dev {
    type Target = Project;

    fn deref(&self) -> &Project {
        &self.project
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // A test may fail while it has the supervisor suspended.
        self.supervisor.iter().for_each(ChildProcess::cont);
        let _ = self.meshctl("dev stop").as_std_mut().output();
        // Under root, PostgreSQL's data is linked from a directory that its own account can access.
        let _ = fs::read_link(self.state.join("postgres")).and_then(fs::remove_dir_all);
    }
}
