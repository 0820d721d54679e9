//! A mesh without services, synthetic events, and a copy of the shop.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use async_nats::{HeaderMap, jetstream};
use envelope::{EventType, Metadata, Subject, Timestamp, ids};
use project::nats::Declaration;
use project::permissions::{self, OBSERVER, OPERATOR};
use rig::observer::{Api, database, observe};
use rig::{Project, checkout};
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, TestDatabase};
use sandbox::users::nats_users;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::MESHCTL;

pub(crate) const CUSTOMER: &str = "01998f10-77a2-7d35-8b44-0e5c1a2f9b08";

/// Runs a command, asserts that its exit code is one of `codes`, and returns its JSON.
pub(crate) async fn meshctl(command: &mut tokio::process::Command, codes: &[i32]) -> Value {
    let output = command.arg("--json").stdin(Stdio::null()).output().await.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(codes.contains(&output.status.code().unwrap()), "{command:?} ended with {}: {errors}", output.status);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// A broker with the shop's declarations and users, and a database for the observer. No service runs.
pub(crate) struct Bare {
    pub(crate) nats: Nats,
    pub(crate) database: TestDatabase,
}

impl Bare {
    pub(crate) async fn start() -> Self {
        Self::of(&checkout("")).await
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
        let stream = jetstream::new(self.nats.admin().await.unwrap());
        let mut last = 0;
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
        let (subject, headers) = self.message();
        let stream = jetstream::new(client.clone());
        stream
            .publish_with_headers(subject, headers, self.body.to_string().into())
            .await
            .unwrap()
            .await
            .unwrap()
            .sequence
    }
}

/// A copy of the shop's project, with the programs that were last built, so that nothing has to be built.
pub(crate) fn project() -> Project {
    let project = Project::new("shop");
    let mut copy = std::process::Command::new("cp");
    copy.arg("-r").args(["events", "nats"].map(checkout)).arg(&project.root);
    assert!(copy.status().unwrap().success());
    let mut file: toml::Table = std::fs::read_to_string(checkout("mesh.toml")).unwrap().parse().unwrap();
    for (name, service) in file["services"].as_table_mut().unwrap() {
        let service = service.as_table_mut().unwrap();
        let program = rig::last_built(name).display().to_string();
        service.insert("command".to_owned(), vec![program.as_str()].into());
        service.insert("migrate".to_owned(), vec![program.as_str(), "migrate"].into());
    }
    project.write("mesh.toml", &file.to_string());
    project
}

/// One field of each item.
pub(crate) fn each<'a>(items: impl IntoIterator<Item = &'a Value>, field: &str) -> Vec<String> {
    items.into_iter().map(|item| item[field].as_str().unwrap_or_default().to_owned()).collect()
}
