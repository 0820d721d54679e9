//! Runs the observer's browser tests, which are in `crates/observer/browser`, against a `dev` run.

mod playwright;

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use async_nats::{ConnectOptions, HeaderMap, jetstream};
use envelope::{EventType, Metadata, Subject, Timestamp, ids};
use meshctl::permissions::{OPERATOR, inbox_prefix};
use meshctl::target::DevRecord;
use serde_json::{Value, json};
use sqlx::Connection;
use testkit::wait;
use uuid::Uuid;

const MARKUP: &str = "</pre><script>alert(1)</script><b>bold";
/// A key has no spaces or quotation marks.
const HOSTILE_KEY: &str = "<img/src=x/onerror=alert(2)>";

/// A `dev` run, and what is needed to give it dead letters.
pub(crate) struct Browser<'a> {
    /// One of the projects in `mesh.js`.
    pub(crate) project: &'a str,
    pub(crate) folder: &'a Path,
    pub(crate) state: &'a Path,
    /// The variables that `meshctl` needs to find the project's programs.
    pub(crate) environment: Vec<(&'a str, OsString)>,
}

/// The first event of a flow.
pub(crate) struct Entry<'a> {
    pub(crate) event_type: &'a str,
    /// A valid body; `key_field` has its key.
    pub(crate) body: Value,
    pub(crate) key_field: &'a str,
    /// A field that must not be a string.
    pub(crate) spoiled_field: &'a str,
    /// A service with a database that subscribes to it.
    pub(crate) reader: &'a str,
}

impl Browser<'_> {
    /// Publishes two events that no subscriber can decode, and repairs the first one's dead letter, so that its redrive
    /// succeeds. Returns the ids and values that the browser tests need.
    pub(crate) async fn seed(&self, entry: &Entry<'_>) -> Value {
        let record: DevRecord = serde_json::from_slice(&fs::read(self.state.join("dev.json")).unwrap()).unwrap();
        let key = entry.body[entry.key_field].as_str().unwrap();
        let mut spoiled = entry.body.clone();
        spoiled[entry.spoiled_field] = MARKUP.into();
        for (id, key) in [(1, key), (2, HOSTILE_KEY)] {
            publish(&record, &entry.event_type.parse().unwrap(), key, Uuid::from_u128(id), &spoiled).await;
        }
        let url = record.services[entry.reader][0].database_url.as_deref().unwrap();
        wait::until("a dead letter to repair", Duration::from_secs(120), || async {
            let mut database = sqlx::PgConnection::connect(url).await.unwrap();
            let repair = sqlx::query("update mesh.dead_letter set payload = $1 where partition_key = $2");
            let repaired = repair.bind(entry.body.to_string().into_bytes()).bind(key).execute(&mut database).await;
            if repaired.unwrap().rows_affected() == 1 { Ok(()) } else { Err("none yet") }
        })
        .await
        .unwrap();
        json!({ "repaired": ids::flow(key), "hostile": ids::flow(HOSTILE_KEY), "key": HOSTILE_KEY, "markup": MARKUP })
    }

    /// Runs the tests that these Playwright arguments select. Fails if they select none.
    pub(crate) async fn test(&self, selection: &[&str], seeded: &Value) {
        let mut environment = self.environment.clone();
        environment.extend([("PROJECT", self.project.into()), ("SEEDED", seeded.to_string().into())]);
        playwright::run(selection, self.folder, self.state, environment).await;
    }
}

/// Publishes an event as its own service would, without validating its body.
#[expect(clippy::disallowed_methods, reason = "the flow must be recent by the observer's clock")]
pub(crate) async fn publish(record: &DevRecord, event_type: &EventType, key: &str, id: Uuid, body: &Value) {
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
