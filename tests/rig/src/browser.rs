//! Runs the observer's browser tests, which are in `crates/observer/browser`, against a `dev` run.

use async_nats::{ConnectOptions, HeaderMap, jetstream};
use client::target::DevRecord;
use envelope::{EventType, Metadata, Subject, Timestamp, ids};
use project::permissions::{OPERATOR, inbox_prefix};
use serde_json::{Value, json};
use testkit::wait;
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

    /// Runs the tests that these Playwright arguments select. Fails if they select none.
    pub async fn test(&self, selection: &[&str], seeded: &Value) {
        let mut environment = self.dev.variables.clone();
        environment.extend([("PROJECT", self.project.into()), ("SEEDED", seeded.to_string().into())]);
        playwright::run(selection, &self.dev.root, &self.dev.state, environment).await;
    }
}

/// Publishes an event as its own service would, without validating its body.
#[expect(clippy::disallowed_methods, reason = "the flow must be recent by the observer's clock")]
pub async fn publish(record: &DevRecord, event_type: &EventType, key: &str, id: Uuid, body: &Value) {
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
    // All users' credentials are in the same folder.
    let operator = &record.nats.operator_creds;
    let own = operator.file_name().unwrap().to_str().unwrap().replace(OPERATOR, service);
    let options = ConnectOptions::with_credentials_file(operator.with_file_name(own)).await.unwrap();
    let options = options.custom_inbox_prefix(inbox_prefix(service));
    let stream = jetstream::new(options.connect(&record.nats.url).await.unwrap());
    let subject = Subject::new(event_type, key).unwrap().as_str().to_owned();
    stream.publish_with_headers(subject, headers, body.to_string().into()).await.unwrap().await.unwrap();
}
