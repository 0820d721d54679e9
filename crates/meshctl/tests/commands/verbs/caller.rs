//! Runs subcommands against a NATS server, and mocks the services that they ask.

use std::path::Path;
use std::process::Stdio;

use async_nats::HeaderMap;
use futures_util::StreamExt;
use project::nats::Declaration;
use project::permissions::OPERATOR;
use sagamesh_testkit::{Nats, NatsOptions};
use sandbox::users::nats_users;
use serde_json::{Value, json};
use tokio::process::Command;

/// The NATS address and credentials that subcommands run with.
pub(super) struct Caller {
    pub(super) url: String,
    pub(super) creds: Option<String>,
}

impl Caller {
    pub(super) fn of(nats: &Nats) -> Self {
        let creds = nats.creds_file(OPERATOR).unwrap().to_str().unwrap().to_owned();
        Self { url: nats.url(), creds: Some(creds) }
    }

    /// A `meshctl` command that selects the mesh by these environment variables only.
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
        command.args(arguments).stdin(Stdio::null()).env("MESH_NATS_URL", &self.url);
        command.env_remove("MESH_STATE_DIR").env_remove("MESH_NATS_CREDS");
        if let Some(creds) = &self.creds {
            command.env("MESH_NATS_CREDS", creds);
        }
        command
    }

    /// Runs a subcommand with `--json`. Returns its exit code and its output, if any.
    pub(super) async fn run(&self, arguments: &[&str]) -> (i32, Value) {
        Self::json(&mut self.command(arguments)).await
    }

    /// Like [`Self::run`], with no mesh named and no `dev` run to be found.
    pub(super) async fn without_mesh(arguments: &[&str]) -> (i32, Value) {
        let home = tempfile::tempdir().unwrap();
        Self::json(Command::new(env!("CARGO_BIN_EXE_meshctl")).args(arguments).env_clear().env("HOME", home.path()))
            .await
    }

    async fn json(command: &mut Command) -> (i32, Value) {
        let output = command.arg("--json").output().await.unwrap();
        (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    /// Runs a subcommand. Returns its exit code and standard error.
    pub(super) async fn stderr_of(&self, arguments: &[&str]) -> (i32, String) {
        let output = self.command(arguments).output().await.unwrap();
        (output.status.code().unwrap(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    pub(super) async fn code(&self, arguments: &[&str]) -> i32 {
        self.run(arguments).await.0
    }
}

/// Options for a server that admits only the declared users.
pub(super) fn declared_users_only() -> NatsOptions {
    let nats = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats");
    NatsOptions::new().users(nats_users(&Declaration::load(&nats).unwrap().users))
}

pub(super) async fn restricted_server() -> Nats {
    Nats::start(declared_users_only()).await.unwrap()
}

/// Mocks a service that replies to discovery on the subject `who`, and on its endpoint `action` with `answer`.
pub(super) async fn answer_as(
    nats: &Nats,
    service: &str,
    who: &'static str,
    action: &str,
    answer: Result<Value, &str>,
) {
    let client = nats.connect(service).await.unwrap();
    let subject = format!("mesh.ctl.{service}.{action}");
    let mut infos = client.subscribe(who).await.unwrap();
    let mut questions = client.subscribe(subject.clone()).await.unwrap();
    // Any reply, even "no responders", proves that the server has registered both subscriptions.
    let _ = client.request("$JS.API.STREAM.INFO.EVT", "".into()).await;
    let info = json!({ "name": service, "endpoints": [{ "subject": subject }] }).to_string();
    let mut headers = HeaderMap::new();
    if let Err(error) = &answer {
        headers.insert("Nats-Service-Error", *error);
    }
    let answer = answer.unwrap_or_default().to_string();
    tokio::spawn(async move {
        loop {
            let (request, headers, answer) = tokio::select! {
                request = infos.next() => (request, HeaderMap::new(), info.clone()),
                request = questions.next() => (request, headers.clone(), answer.clone()),
            };
            let Some(reply) = request.and_then(|request| request.reply) else { return };
            client.publish_with_headers(reply, headers, answer.into()).await.unwrap();
        }
    });
}
