//! The NATS server of a test without a database, with helpers to publish to it and inspect it.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use async_nats::jetstream;
use envelope::RawMessage;
use futures_util::TryStreamExt;
use mesh::KvService;
use mesh::config::ProcessConfig;
use mesh::testing::{RunningKv, message};
use serde_json::{Value, json};
use testkit::{Nats, NatsOptions};
use uuid::Uuid;

use super::probe::service;
use crate::crash::Replica;
use crate::probe::{AnswerOpened, Opened, SERVICE};
use crate::world::{durable, publish, stream, until_open};

/// Long enough for a service to look for parked deliveries twice.
pub(super) const TWO_POLLS: Duration = Duration::from_secs(2);

const HOUR: u64 = 3_600_000_000_000;

/// A nats-server with the stream, the durable consumer and the buckets.
pub(crate) struct KvWorld {
    pub(crate) nats: Nats,
}

impl KvWorld {
    pub(crate) async fn start() -> Self {
        Self::declared(&[inbox(), dead()]).await
    }

    pub(crate) async fn declared(buckets: &[Value]) -> Self {
        Self::on(NatsOptions::new(), buckets).await
    }

    pub(crate) async fn on(options: NatsOptions, buckets: &[Value]) -> Self {
        let nats = Nats::start(options).await.unwrap();
        let declared = testkit::scratch::dir("declared").unwrap();
        let folder = declared.path();
        let mut stream = stream();
        stream["max_age"] = json!(HOUR);
        std::fs::write(folder.join("stream.json"), stream.to_string()).unwrap();
        for (kind, file, config) in [("consumers", SERVICE, &durable())]
            .into_iter()
            .chain(buckets.iter().map(|bucket| ("buckets", bucket["name"].as_str().unwrap(), bucket)))
        {
            std::fs::create_dir_all(folder.join(kind)).unwrap();
            std::fs::write(folder.join(kind).join(format!("{file}.json")), config.to_string()).unwrap();
        }
        nats.apply(folder).await.unwrap();
        Self { nats }
    }

    pub(crate) fn config(&self) -> ProcessConfig {
        let mut config = ProcessConfig::new(self.nats.url());
        config.listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        config
    }

    pub(crate) async fn run(&self, service: KvService) -> RunningKv {
        RunningKv::start(service, self.config()).await.unwrap()
    }

    /// Runs a replica that crashes when it is dropped.
    pub(crate) async fn run_doomed(&self, subscriber: AnswerOpened) -> Replica {
        Replica::start_kv(service(subscriber), self.config()).await
    }

    pub(crate) async fn jetstream(&self) -> jetstream::Context {
        jetstream::new(self.nats.admin().await.unwrap())
    }

    /// Publishes an event. `copy` is its `Nats-Msg-Id`, so the server does not deduplicate different copies.
    pub(crate) async fn publish(&self, event: &Opened, id: Uuid, copy: &str) {
        self.publish_raw(&message(event, id).unwrap(), copy).await;
    }

    pub(crate) async fn publish_raw(&self, raw: &RawMessage, copy: &str) {
        publish(&self.jetstream().await, raw, copy).await;
    }

    /// Waits until everything on the stream is acknowledged.
    pub(crate) async fn until_acknowledged(&self) {
        until_open(&self.jetstream().await, 0).await;
    }

    /// Every entry of a bucket by key.
    pub(crate) async fn entries(&self, bucket: &str) -> Vec<(String, Value)> {
        let store = self.jetstream().await.get_key_value(bucket).await.unwrap();
        let mut keys: Vec<String> = store.keys().await.unwrap().try_collect().await.unwrap();
        keys.sort();
        let mut entries = Vec::new();
        for key in keys {
            // The service may have deleted the entry since the keys were listed.
            if let Some(value) = store.get(&key).await.unwrap() {
                entries.push((key, serde_json::from_slice(&value).unwrap()));
            }
        }
        entries
    }

    /// An event's inbox entry.
    pub(crate) async fn entry(&self, id: Uuid) -> Value {
        let key = format!("send-note.{id}");
        let entries = self.entries("inbox_probe").await;
        entries.into_iter().find(|(entry, _)| *entry == key).map(|(_, value)| value).unwrap_or_default()
    }

    /// The dead letters that are parked or dead, not discarded.
    pub(crate) async fn letters(&self) -> Vec<Value> {
        let entries = self.entries("dead_probe").await;
        let waits = |key: &str| key.starts_with("parked.") || key.starts_with("dead.");
        entries.into_iter().filter(|(key, _)| waits(key)).map(|(_, letter)| letter).collect()
    }

    /// Removes the dead letters in the state `dead`, as if they had been settled.
    pub(crate) async fn purge_dead(&self) {
        for (place, _) in self.entries("dead_probe").await.iter().filter(|(place, _)| place.starts_with("dead.")) {
            self.purge("dead_probe", place).await;
        }
    }

    /// The redrives and discards, by their keys.
    pub(crate) async fn jobs(&self) -> Vec<(String, Value)> {
        self.entries("dead_probe").await.into_iter().filter(|(key, _)| key.starts_with("operation.")).collect()
    }

    /// Writes an entry directly, bypassing the service.
    pub(crate) async fn put(&self, bucket: &str, key: &str, value: &Value) {
        let store = self.jetstream().await.get_key_value(bucket).await.unwrap();
        store.put(key, value.to_string().into()).await.unwrap();
    }

    /// Removes an entry.
    pub(crate) async fn purge(&self, bucket: &str, key: &str) {
        self.jetstream().await.get_key_value(bucket).await.unwrap().purge(key).await.unwrap();
    }

    /// An entry's TTL header.
    pub(crate) async fn time_to_live(&self, bucket: &str, key: &str) -> Option<String> {
        self.header(bucket, key, "Nats-TTL").await
    }

    /// A header of an entry.
    pub(crate) async fn header(&self, bucket: &str, key: &str, name: &str) -> Option<String> {
        let stream = self.jetstream().await.get_stream_no_info(format!("KV_{bucket}")).await.unwrap();
        let entry = stream.get_last_raw_message_by_subject(&format!("$KV.{bucket}.{key}")).await.unwrap();
        entry.headers.get(name).map(ToString::to_string)
    }
}

/// A bucket configuration that meets a service's requirements.
pub(crate) fn bucket(name: &str, max_age: u64) -> Value {
    json!({
        "name": format!("KV_{name}_{SERVICE}"), "subjects": [format!("$KV.{name}_{SERVICE}.>")], "storage": "file",
        "retention": "limits", "discard": "new", "max_msgs_per_subject": 1, "max_age": max_age,
        "allow_atomic": true, "allow_rollup_hdrs": true, "allow_msg_ttl": true,
        "subject_delete_marker_ttl": if max_age > 0 { 1_000_000_000 } else { 0 },
    })
}

pub(crate) fn inbox() -> Value {
    bucket("inbox", 2 * HOUR)
}

pub(crate) fn dead() -> Value {
    bucket("dead", 0)
}
