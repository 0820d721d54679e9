//! Runs the observer's browser tests, which are in `crates/observer/browser`, against a `dev` run.

use std::ffi::OsString;

use async_nats::{ConnectOptions, HeaderMap, jetstream};
use client::target::DevRecord;
use envelope::{EventType, Metadata, Subject, Timestamp, ids};
use project::permissions::{OPERATOR, inbox_prefix};
use sagamesh_testkit::{install, wait};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::{Dev, PATIENCE, playwright};

const MARKUP: &str = "</pre><script>alert(1)</script><b>bold";
/// A key has no spaces or quotation marks.
const HOSTILE_KEY: &str = "<img/src=x/onerror=alert(2)>";

/// A browser on the observer of a `dev` run.
pub struct Browser<'a> {
    /// One of the projects in `mesh.js`.
    pub project: &'a str,
    /// The run.
    pub dev: &'a Dev,
}

/// The first event of a flow.
pub struct Entry<'a> {
    /// Its type, with the major version.
    pub event_type: &'a str,
    /// A valid body.
    pub body: Value,
    /// The field of the body that has the key.
    pub key_field: &'a str,
    /// A field that must not be a string.
    pub spoiled_field: &'a str,
    /// A service with a database that subscribes to it.
    pub reader: &'a str,
}

impl Browser<'_> {
    /// Publishes two events that no subscriber can decode, and repairs the first one's dead letter, so that its redrive
    /// succeeds. Returns the ids and values that the browser tests need.
    pub async fn seed(&self, entry: &Entry<'_>) -> Value {
        let record = self.dev.record();
        let key = entry.body[entry.key_field].as_str().unwrap();
        let mut spoiled = entry.body.clone();
        spoiled[entry.spoiled_field] = MARKUP.into();
        for (id, key) in [(1, key), (2, HOSTILE_KEY)] {
            publish(&record, &entry.event_type.parse().unwrap(), key, Uuid::from_u128(id), &spoiled).await;
        }
        let database = self.dev.database(entry.reader).await;
        let repaired = wait::until("a dead letter to repair", PATIENCE, || async {
            let repair = sqlx::query("update mesh.dead_letter set payload = $1 where partition_key = $2");
            let repaired = repair.bind(entry.body.to_string().into_bytes()).bind(key).execute(&database).await;
            if repaired.unwrap().rows_affected() == 1 { Ok(()) } else { Err("none yet") }
        });
        repaired.await.unwrap();
        database.close().await;
        json!({ "repaired": ids::flow(key), "hostile": ids::flow(HOSTILE_KEY), "key": HOSTILE_KEY, "markup": MARKUP })
    }

    /// Publishes `count` events that the reader cannot decode, each in a flow of its own. Their dead letters are then repaired,
    /// and given 11 attempts. Returns the keys, of which each is also the id of the next one's event.
    pub async fn seed_many(&self, entry: &Entry<'_>, count: u16) -> Vec<String> {
        let record = self.dev.record();
        let event_type: EventType = entry.event_type.parse().unwrap();
        let stream = connect(&record, &event_type.domain).await;
        let mut spoiled = entry.body.clone();
        spoiled[entry.spoiled_field] = "spoiled".into();
        let mut keys = Vec::new();
        for number in 0x1000..0x1000 + u128::from(count) {
            let key = Uuid::from_u128(number).to_string();
            publish_to(&stream, &event_type, &key, Uuid::from_u128(number - 1), &spoiled).await;
            keys.push(key);
        }
        let database = self.dev.database(entry.reader).await;
        let repaired = wait::until("the dead letters to repair", PATIENCE, || async {
            let repair = sqlx::query(
                "update mesh.dead_letter set attempts = 11, payload = convert_to(replace($1, $2, partition_key), 'UTF8')
                 where partition_key = any ($3)",
            );
            let repair = repair.bind(entry.body.to_string()).bind(entry.body[entry.key_field].as_str()).bind(&keys);
            let rows = repair.execute(&database).await.unwrap().rows_affected();
            if rows == u64::from(count) { Ok(()) } else { Err(rows) }
        });
        repaired.await.unwrap();
        database.close().await;
        keys
    }

    /// Runs the tests that these Playwright arguments select. Fails if they select none.
    pub async fn test(&self, selection: &[&str], seeded: &Value) {
        self.run(selection, seeded, Vec::new()).await;
    }

    /// The same for tests that start nginx.
    pub async fn test_with_nginx(&self, selection: &[&str], seeded: &Value) {
        let nginx = install::nginx().await.unwrap().command();
        let libraries = nginx.get_envs().find_map(|(_, path)| path).unwrap_or_default();
        let environment = vec![("NGINX", nginx.get_program().into()), ("NGINX_LIBRARIES", libraries.into())];
        self.run(selection, seeded, environment).await;
    }

    async fn run(&self, selection: &[&str], seeded: &Value, mut environment: Vec<(&str, OsString)>) {
        environment.extend(self.dev.variables.clone());
        environment.extend([("PROJECT", self.project.into()), ("SEEDED", seeded.to_string().into())]);
        playwright::run(selection, &self.dev.root, &self.dev.state, environment).await;
    }
}

/// Publishes an event as its own service would, without validating its body.
pub async fn publish(record: &DevRecord, event_type: &EventType, key: &str, id: Uuid, body: &Value) {
    publish_to(&connect(record, &event_type.domain).await, event_type, key, id, body).await;
}

async fn connect(record: &DevRecord, service: &str) -> jetstream::Context {
    // All users' credentials are in the same folder.
    let operator = &record.nats.operator_creds;
    let own = operator.file_name().unwrap().to_str().unwrap().replace(OPERATOR, service);
    let options = ConnectOptions::with_credentials_file(operator.with_file_name(own)).await.unwrap();
    let options = options.custom_inbox_prefix(inbox_prefix(service));
    jetstream::new(options.connect(&record.nats.url).await.unwrap())
}

#[expect(clippy::disallowed_methods, reason = "the flow must be recent by the observer's clock")]
async fn publish_to(stream: &jetstream::Context, event_type: &EventType, key: &str, id: Uuid, body: &Value) {
    let service = &event_type.domain;
    let metadata = Metadata {
        id,
        source: format!("urn:mesh:{service}"),
        event_type: event_type.clone(),
        time: Timestamp::from_offset(time::OffsetDateTime::now_utc()),
        key: key.to_owned(),
        revision: 1,
        correlation_id: ids::flow(key),
        causation_id: None,
        sequence: 1,
        emitter: format!("{service}/test@0"),
        hops: 0,
        trace: None,
        occurrence_id: None,
        extensions: Vec::new(),
    };
    let mut headers = HeaderMap::new();
    for (name, value) in metadata.to_headers().unwrap() {
        headers.insert(name.as_str(), value.as_str());
    }
    let subject = Subject::new(event_type, key).unwrap().as_str().to_owned();
    stream.publish_with_headers(subject, headers, body.to_string().into()).await.unwrap().await.unwrap();
}
