//! A project with the service `ledger`, its servers, and replicas of its builds.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;

use rig::http::reserve_port;
use rig::{PATIENCE, Project, execute};
use sagamesh::config::Config;
use sagamesh::testing::Running;
use sagamesh_testkit::{ChildProcess, Nats, Postgres, Program};
use sqlx::PgPool;
use tokio::net::TcpSocket;

use super::ledger;
use crate::suite::language::Language;

#[derive(Debug, Clone, Copy)]
pub(super) enum Code {
    Rust,
    Python,
}

pub(super) struct Site {
    pub(super) project: Project,
    pub(super) pool: PgPool,
    code: Code,
    nats: Nats,
    postgres: Postgres,
}

pub(super) enum Replica {
    InProcess(Box<Running>),
    Pod { sidecar: Box<ChildProcess>, _program: Box<ChildProcess>, _port: TcpSocket },
}

impl Site {
    pub(super) async fn new(code: Code) -> Self {
        let mut project = match code {
            Code::Rust => Project::without_cargo(),
            Code::Python => Language::Python.library().await.0,
        };
        let (nats, postgres) = project.start_servers("ledger").await;
        let url = postgres.url_for("ledger", "ledger");
        project.expect(0, "sidecar ledger migrate").await;
        let pool = PgPool::connect(&url).await.unwrap();
        execute(&pool, "create table done (work text, id int); create table orders (id serial)").await;

        project.write("ledger.py", include_str!("ledger.py"));
        // The builds in Rust are part of this test program, so a script prints their descriptions for `sync`.
        project.write("ledger", "#!/bin/sh\ncat description.json\n");
        fs::set_permissions(project.root.join("ledger"), Permissions::from_mode(0o755)).unwrap();
        Self { project, pool, code, nats, postgres }
    }

    /// Makes a build the project's code.
    pub(super) fn edit(&self, build: &str) {
        let program = match self.code {
            Code::Rust => {
                self.project.write("description.json", &ledger::build(build).description().to_string());
                format!("bin = '{}/ledger'", self.project.root.display())
            }
            Code::Python => format!(
                "command = ['python3', 'ledger.py']\ndescribe = ['python3', 'ledger.py', 'describe']\n\
                 subscribers = 'ledger.toml'\nenv = {{ BUILD = '{build}' }}"
            ),
        };
        self.project.write("mesh.toml", &format!("[project]\nname = 'edits'\n[services.ledger]\n{program}\n"));
    }

    /// Syncs a build, with these further arguments, and applies its declarations.
    pub(super) async fn declare(&self, build: &str, arguments: &str) {
        self.edit(build);
        self.project.expect(0, format!("sync --no-build {arguments}").trim_end()).await;
        self.project.expect(0, "streams apply").await;
    }

    /// Starts a replica of the build that was declared last.
    pub(super) async fn start(&self, build: &str) -> Replica {
        if matches!(self.code, Code::Rust) {
            let mut config = Config::new(self.postgres.url_for("ledger", "ledger").parse().unwrap(), self.nats.url());
            config.process.listen = SocketAddr::from(([127, 0, 0, 1], 0));
            return Replica::InProcess(Box::new(Running::start(ledger::build(build), config).await.unwrap()));
        }
        let port = reserve_port();
        let address = port.local_addr().unwrap();
        let program = Program::new("ledger", "python3").arg("ledger.py").current_dir(&self.project.root);
        let program = self.project.variables.iter().fold(program, |program, (name, value)| program.env(name, value));
        let program = program.env("BUILD", build).env("MESH_LISTEN", address.to_string());
        let sidecar = self
            .project
            .program("sidecar ledger --listen 127.0.0.1:0")
            .env("MESH_SUBSCRIBERS_TOML", self.project.read("ledger.toml"))
            .env("MESH_PROGRAM_URL", format!("http://{address}"));
        let spawn = |program| Box::new(ChildProcess::spawn(program).unwrap());
        Replica::Pod { _program: spawn(program), sidecar: spawn(sidecar), _port: port }
    }
}

impl Replica {
    pub(super) async fn stop(self) {
        match self {
            Self::InProcess(running) => running.stop().await.unwrap(),
            Self::Pod { sidecar, .. } => assert!(sidecar.shutdown(PATIENCE).await.success()),
        }
    }
}
