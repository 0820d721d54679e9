//! The probe as a project of its own, with its servers and replicas.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use reqwest::header::HeaderMap;
use rig::http::reserve_port;
use rig::{PATIENCE, Project, until};
use sagamesh_testkit::{ChildProcess, Nats, Postgres, Program, Proxy, wait};
use serde_json::{Value, json};
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgPool};
use tokio::net::{TcpSocket, TcpStream};

use super::Adapter;
use super::language::{Language, bundle_probe};
use super::tap::Tap;

pub(crate) struct Probe {
    pub(crate) project: Project,
    pub(crate) pool: PgPool,
    pub(crate) nats: Nats,
    pub(crate) postgres: Postgres,
    /// The programs' way to the database, unless a replica has its own.
    pub(crate) link: Proxy,
    program: Program,
}

/// A program with its sidecar.
pub(crate) struct Replica {
    pub(crate) program: ChildProcess,
    pub(crate) sidecar: ChildProcess,
    pub(crate) tap: Arc<Tap>,
    /// Bound and not listening, so that the port stays the program's across a restart.
    port: TcpSocket,
    sidecar_port: TcpSocket,
}

/// A response of the probe's own API.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Value,
}

impl Probe {
    /// The probe of today's library. `switches` are variables of the probe.
    pub(crate) async fn new(adapter: Adapter, switches: &[&str]) -> Self {
        Self::of_command(adapter, adapter.0.probe(), switches).await
    }

    /// Like [`Probe::new`], with another program in the library's folder.
    pub(crate) async fn of_command(adapter: Adapter, command: &[&str], switches: &[&str]) -> Self {
        Self::prepare(adapter.0.library().await, adapter, command, switches).await
    }

    /// Like [`Probe::new`], in another copy of the library.
    pub(crate) async fn in_library(library: (Project, PathBuf), adapter: Adapter, switches: &[&str]) -> Self {
        Self::prepare(library, adapter, adapter.0.probe(), switches).await
    }

    /// Writes the project from the probe's own description, and migrates its database.
    pub(crate) async fn prepare(
        (mut project, folder): (Project, PathBuf),
        Adapter(_, adapter): Adapter,
        command: &[&str],
        switches: &[&str],
    ) -> Self {
        if command == Language::TypeScript.probe() {
            bundle_probe(&project, &folder, adapter).await;
        }
        let env = Vec::from_iter(switches.iter().map(|name| (*name, "1")).chain([("PROBE_ADAPTER", adapter)]));
        let table = Vec::from_iter(env.iter().map(|(name, value)| format!("{name} = {value:?}"))).join(", ");
        let with = |verb| json!([command, &[verb]].concat());
        let manifest = format!(
            "[project]\nname = 'probe'\n\n[services.probe]\ndirectory = 'library'\nsubscribers = 'subscribers.toml'\n\
             command = {command:?}\ndescribe = {}\nmigrate = {}\nenv = {{ {table} }}\n",
            with("describe"),
            with("migrate"),
        );
        project.write("mesh.toml", &manifest);
        project.expect(0, "sync").await;

        let (nats, postgres) = project.start_servers("probe").await;
        let url = postgres.url_for("probe", "probe");
        project.expect(0, "streams apply").await;
        project.expect(0, "sidecar probe migrate").await;

        let program = Program::new(adapter, command[0]).args(&command[1..]).current_dir(folder);
        let program = env.iter().fold(program, |program, (name, value)| program.env(name, value));
        let program = project.variables.iter().fold(program, |program, (name, value)| program.env(name, value));
        let migration = ChildProcess::spawn(program.clone().arg("migrate")).unwrap();
        assert!(migration.wait_exit(PATIENCE).await.unwrap().success(), "{}", migration.log_tail(40));
        let pool = PgPoolOptions::new().acquire_timeout(PATIENCE).connect(&url).await.unwrap();
        let link = Proxy::start(postgres.address()).await.unwrap();
        Self { project, pool, nats, postgres, link, program }
    }

    /// Sets a variable for the programs, the sidecars and the commands that start from now on.
    pub(crate) fn set_variable(&mut self, name: &'static str, value: &str) {
        self.program = self.program.clone().env(name, value);
        self.project.variables.push((name, value.into()));
    }

    /// The URL of the database, past any proxy.
    pub(crate) fn database(&self) -> String {
        self.postgres.url_for("probe", "probe")
    }

    pub(crate) async fn start(&self) -> Replica {
        self.start_with(&self.link.through(&self.database()), &self.database()).await
    }

    /// Starts a replica whose program and sidecar have these URLs of the database.
    pub(crate) async fn start_with(&self, of_program: &str, of_sidecar: &str) -> Replica {
        let port = reserve_port();
        let sidecar_port = reserve_port();
        let address = port.local_addr().unwrap();
        let program = self.start_program_with(address, of_program).await;
        let tap = Tap::before(address).await;
        let sidecar = self
            .project
            .program(&format!("sidecar probe --listen {}", sidecar_port.local_addr().unwrap()))
            .env("MESH_LOG", "warn")
            .env("MESH_DATABASE_URL", of_sidecar)
            .env("MESH_SUBSCRIBERS", "library/subscribers.toml")
            .env("MESH_PROGRAM_URL", format!("http://{}", tap.address));
        let replica = Replica { program, sidecar: ChildProcess::spawn(sidecar).unwrap(), tap, port, sidecar_port };
        self.until("select count(*) from mesh.history where incarnation = mesh.incarnation()", 1).await;
        replica
    }

    pub(crate) async fn start_program(&self, address: SocketAddr) -> ChildProcess {
        self.start_program_with(address, &self.link.through(&self.database())).await
    }

    async fn start_program_with(&self, address: SocketAddr, database: &str) -> ChildProcess {
        let program = self.program.clone().env("MESH_LISTEN", address.to_string()).env("MESH_DATABASE_URL", database);
        let program = ChildProcess::spawn(program).unwrap();
        let listens = wait::until("the probe", PATIENCE, || async {
            assert!(program.is_running(), "{}", program.log_tail(40));
            TcpStream::connect(address).await
        });
        listens.await.unwrap();
        program
    }

    /// The text of a query's one value; empty for null.
    pub(crate) async fn value(&self, sql: &str) -> String {
        let query = sqlx::query_scalar::<_, Option<String>>(AssertSqlSafe(format!("select ({sql})::text")));
        query.fetch_one(&self.pool).await.unwrap().unwrap_or_default()
    }

    pub(crate) async fn until(&self, sql: &str, expected: impl ToString) {
        until(&self.pool, sql, expected).await;
    }

    /// Waits until everything that is stored about a key is this: the kinds of its rows, and after `|` its events in order.
    pub(crate) async fn until_stored(&self, key: &str, expected: &str) {
        self.until(&stored(key), expected).await;
    }

    /// Like [`Probe::until_stored`], without waiting.
    pub(crate) async fn assert_stored(&self, key: &str, expected: &str) {
        assert_eq!(self.value(&stored(key)).await, expected, "{key}");
    }
}

fn stored(key: &str) -> String {
    format!(
        "select concat_ws(' ',
             (select string_agg(kind, ' ' order by kind) from probe_row where key = '{key}'), '|',
             (select string_agg(split_part(event_type, '.', 2), ' ' order by key_version)
              from (select event_type, key_version, partition_key from mesh.outbox
                    union all select event_type, key_version, partition_key from mesh.outbox_sent) as event
              where partition_key = '{key}'))"
    )
}

impl Replica {
    pub(crate) fn address(&self) -> SocketAddr {
        self.port.local_addr().unwrap()
    }

    /// Waits until the sidecar's own HTTP interface answers with this status, and `text` in the body.
    pub(crate) async fn until_served(&self, path: &str, status: u16, text: &str) {
        let served = wait::until(path, PATIENCE, || async {
            let (found, body) = self.get_of_sidecar(path).await.map_err(|error| error.to_string())?;
            if found == status && body.contains(text) { Ok(()) } else { Err(format!("{found} {body}")) }
        });
        served.await.unwrap();
    }

    pub(crate) async fn get_of_sidecar(&self, path: &str) -> reqwest::Result<(u16, String)> {
        let url = format!("http://{}{path}", self.sidecar_port.local_addr().unwrap());
        let response = self.tap.http.get(url).timeout(PATIENCE).send().await?;
        Ok((response.status().as_u16(), response.text().await?))
    }

    pub(crate) async fn try_post(&self, path: &str, headers: &[(&str, &str)], body: Value) -> reqwest::Result<Answer> {
        let request = self.tap.http.post(format!("http://{}{path}", self.address())).json(&body).timeout(PATIENCE);
        let response =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().await?;
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        Ok(Answer { status, headers, body: response.json().await.unwrap_or_default() })
    }

    /// Posts to an operation, and checks the status.
    pub(crate) async fn expect(&self, status: u16, path: &str, headers: &[(&str, &str)], body: Value) -> Answer {
        let answer = self.try_post(path, headers, body.clone()).await.unwrap();
        assert_eq!(answer.status, status, "{path} {headers:?} {body}: {answer:?}");
        answer
    }
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for process in [&self.program, &self.sidecar] {
                eprintln!("--- the log of {}\n{}", process.name(), process.log_tail(30));
            }
        }
    }
}
