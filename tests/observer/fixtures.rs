//! Test fixtures: an observer process, a mesh without services, and synthetic events.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use async_nats::{HeaderMap, jetstream};
use envelope::{EventType, Metadata, Subject, Timestamp, ids};
use meshctl::declaration::Declaration;
use meshctl::dev::servers::nats_users;
use meshctl::permissions::{self, OBSERVER, OPERATOR};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use testkit::{ChildProcess, Nats, NatsOptions, Program, TestDatabase, wait};
use uuid::Uuid;

pub(crate) const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
pub(crate) const VIEWER_TOKEN: &str = "the-token-of-a-viewer";
pub(crate) const OPERATOR_TOKEN: &str = "the-token-of-an-operator";
pub(crate) const TOKENS: [&str; 4] = ["--viewer-tokens", VIEWER_TOKEN, "--operator-tokens", OPERATOR_TOKEN];
pub(crate) const CUSTOMER: &str = "01998f10-77a2-7d35-8b44-0e5c1a2f9b08";

pub(crate) fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub(crate) async fn database() -> TestDatabase {
    testkit::database("empty", async |_| Ok::<_, std::io::Error>(())).await.unwrap()
}

/// Runs a command, asserts that its exit code is one of `codes`, and returns its JSON.
pub(crate) async fn meshctl(command: &mut tokio::process::Command, codes: &[i32]) -> Value {
    let output = command.arg("--json").stdin(Stdio::null()).output().await.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(codes.contains(&output.status.code().unwrap()), "{command:?} ended with {}: {errors}", output.status);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// An HTTP client of the observer. It sends the operator's token by default.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) url: String,
    pub(crate) http: reqwest::Client,
    token: &'static str,
}

impl Api {
    pub(crate) fn new(url: &str) -> Self {
        Self {
            url: url.to_owned(),
            http: reqwest::Client::builder().no_proxy().build().unwrap(),
            token: OPERATOR_TOKEN,
        }
    }

    pub(crate) fn viewer(&self) -> Self {
        Self { token: VIEWER_TOKEN, ..self.clone() }
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.url)).bearer_auth(self.token)
    }

    pub(crate) async fn text(&self, path: &str) -> String {
        let response = self.request(Method::GET, path).send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert_eq!(status, 200, "{path}: {text}");
        text
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.text(&format!("/api/v1/{path}")).await).unwrap()
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        reply(self.request(Method::POST, &format!("/api/v1/{path}")).json(body)).await
    }

    pub(crate) async fn until(&self, path: &str, is_right: impl Fn(&Value) -> bool) -> Value {
        let found = wait::until(path, PATIENCE, || async {
            let (status, body) = reply(self.request(Method::GET, &format!("/api/v1/{path}"))).await;
            if status == 200 && is_right(&body) { Ok(body) } else { Err(body) }
        });
        found.await.map_err(|late| late.to_string()).unwrap()
    }

    /// Waits until a page has all these texts. A flow's page leaves out what a service does not report within a second.
    pub(crate) async fn until_text(&self, path: &str, texts: &[&str]) -> String {
        let found = wait::until(path, PATIENCE, || async {
            let page = self.text(path).await;
            if texts.iter().all(|text| page.contains(text)) { Ok(page) } else { Err(page) }
        });
        found.await.unwrap()
    }

    pub(crate) async fn has_read(&self, sequence: u64) -> Value {
        self.until("status", |status| status["state"] == "live" && status["sequence"] == sequence).await
    }

    /// The rows of all pages.
    pub(crate) async fn flows(&self, query: &str) -> Vec<Value> {
        let (mut flows, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = self.get(&format!("flows?{query}&cursor={cursor}")).await;
            flows.extend(page["flows"].as_array().unwrap().iter().cloned());
            let Some(next) = page["next_cursor"].as_str() else { return flows };
            cursor = next.to_owned();
        }
    }
}

pub(crate) async fn reply(request: RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap_or_default())
}

/// Starts `meshctl observer` on a free port.
pub(crate) async fn observe(
    nats: &str,
    creds: Option<&Path>,
    database: &TestDatabase,
    flags: &[&str],
) -> (ChildProcess, Api) {
    let program = Program::new("observer", MESHCTL)
        .args(["observer", "--listen", "127.0.0.1:0"])
        .args(flags)
        .clear_env()
        .current_dir(std::env::temp_dir())
        .env("OBSERVER_DATABASE_URL", database.url())
        .env("MESH_NATS_URL", nats);
    let program = creds.into_iter().fold(program, |program, creds| program.env("MESH_NATS_CREDS", creds));
    let process = ChildProcess::spawn(program).unwrap();
    let url = wait::until("the observer's address", PATIENCE, || async {
        let log = process.log_tail(50);
        assert!(process.is_running(), "{log}");
        log.lines().find_map(|line| line.strip_prefix("the observer is at ")).map(str::to_owned).ok_or(log)
    });
    let api = Api::new(&url.await.unwrap());
    (process, api)
}

/// A broker with the shop's declarations and users, and a database for the observer. No service runs.
pub(crate) struct Bare {
    pub(crate) nats: Nats,
    pub(crate) database: TestDatabase,
}

impl Bare {
    pub(crate) async fn start() -> Self {
        Self::of(&checkout()).await
    }

    /// The same with the declarations and users of another project.
    pub(crate) async fn of(project: &Path) -> Self {
        let mut users = Declaration::load(&project.join("nats")).unwrap().users;
        users.push(permissions::observer("EVT"));
        let (nats, database) = tokio::join!(Nats::start(NatsOptions::new().users(nats_users(&users))), database());
        let bare = Self { nats: nats.unwrap(), database };
        bare.apply(project).await;
        bare
    }

    pub(crate) async fn apply(&self, project: &Path) {
        let mut command = tokio::process::Command::new(MESHCTL);
        command.args(["streams", "apply", "--nats-url", &self.nats.url(), "--project"]).arg(project);
        meshctl(command.arg("--nats-creds").arg(self.nats.creds_file(OPERATOR).unwrap()), &[0]).await;
    }

    /// A `meshctl` command that connects to NATS at `url` as the operator.
    pub(crate) fn command(&self, url: &str, arguments: &[&str]) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(MESHCTL);
        command.args(arguments).env_clear().env("MESH_NATS_URL", url).kill_on_drop(true);
        command.env("MESH_NATS_CREDS", self.nats.creds_file(OPERATOR).unwrap());
        command
    }

    pub(crate) async fn observe(&self, flags: &[&str]) -> (ChildProcess, Api) {
        observe(&self.nats.url(), Some(self.nats.creds_file(OBSERVER).unwrap()), &self.database, flags).await
    }

    /// Publishes the events, and returns the stream sequence of the last one.
    pub(crate) async fn publish(&self, events: impl IntoIterator<Item = Event>) -> u64 {
        let (stream, mut last) = (jetstream::new(self.nats.admin().await.unwrap()), 0);
        for some in Vec::from_iter(events).chunks(100) {
            let mut acks = Vec::new();
            for event in some {
                let (subject, headers) = event.message();
                acks.push(stream.publish_with_headers(subject, headers, event.body.to_string().into()).await.unwrap());
            }
            for ack in acks {
                last = ack.await.unwrap().sequence;
            }
        }
        last
    }
}

/// An event of the shop.
#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub(crate) metadata: Metadata,
    pub(crate) body: Value,
}

impl Event {
    /// An event for `key`, in that key's flow, that happened `seconds_ago` seconds ago.
    #[expect(clippy::disallowed_methods, reason = "the observer under test reads the machine's clock")]
    pub(crate) fn new(key: &str, name: &str, seconds_ago: u64) -> Self {
        let event_type: EventType = format!("{name}.v1").parse().unwrap();
        let metadata = Metadata {
            id: Uuid::now_v7(),
            source: format!("urn:mesh:{}", event_type.domain),
            emitter: format!("{}/test@0", event_type.domain),
            event_type,
            time: Timestamp::from(time::OffsetDateTime::now_utc() - Duration::from_secs(seconds_ago)),
            key: key.to_owned(),
            revision: 1,
            correlation_id: ids::flow(key),
            causation_id: None,
            sequence: 0,
            hops: 0,
            trace: None,
            occurrence_id: None,
            extensions: Vec::new(),
        };
        let price = json!({ "minor": 100, "currency": "EUR", "scale": 2 });
        let lines = json!([{ "sku": "MUG-BLUE", "quantity": 1, "unit_price": price }]);
        Self { metadata, body: json!({ "order_id": key, "customer_id": CUSTOMER, "total": price, "lines": lines }) }
    }

    pub(crate) fn created(key: &str, seconds_ago: u64) -> Self {
        Self::new(key, "orders.order_created", seconds_ago)
    }

    /// A flow that completes.
    pub(crate) fn completed(key: &str, seconds_ago: u64) -> [Self; 4] {
        ["orders.order_created", "payments.payment_processed", "inventory.inventory_reserved", "orders.order_confirmed"]
            .map(|name| Self::new(key, name, seconds_ago))
    }

    pub(crate) fn message(&self) -> (String, HeaderMap) {
        let mut headers = HeaderMap::new();
        self.metadata.to_headers().unwrap().into_iter().for_each(|(name, value)| headers.insert(name, value));
        (Subject::new(&self.metadata.event_type, &self.metadata.key).unwrap().to_string(), headers)
    }

    pub(crate) async fn publish(&self, client: &async_nats::Client) -> u64 {
        let ((subject, headers), stream) = (self.message(), jetstream::new(client.clone()));
        stream
            .publish_with_headers(subject, headers, self.body.to_string().into())
            .await
            .unwrap()
            .await
            .unwrap()
            .sequence
    }
}

/// A copy of the shop's project, whose services `meshctl` runs itself, so that nothing has to be built.
pub(crate) fn project() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let mut copy = std::process::Command::new("cp");
    assert!(
        copy.arg("-r").args(["events", "nats"]).arg(folder.path()).current_dir(checkout()).status().unwrap().success()
    );
    let mut file: toml::Table = std::fs::read_to_string(checkout().join("mesh.toml")).unwrap().parse().unwrap();
    for (name, service) in file["services"].as_table_mut().unwrap() {
        let service = service.as_table_mut().unwrap();
        service.insert("command".to_owned(), vec![MESHCTL].into());
        service.insert("migrate".to_owned(), vec![MESHCTL, "migrate"].into());
        let env = service.entry("env").or_insert(toml::Table::new().into());
        env.as_table_mut().unwrap().insert("MESHCTL_SHOP_SERVICE".to_owned(), name.as_str().into());
    }
    std::fs::write(folder.path().join("mesh.toml"), file.to_string()).unwrap();
    folder
}

/// One field of each item.
pub(crate) fn each<'a>(items: impl IntoIterator<Item = &'a Value>, field: &str) -> Vec<String> {
    items.into_iter().map(|item| item[field].as_str().unwrap_or_default().to_owned()).collect()
}
