//! Verifies a run before its figures count: the stream holds every committed event once, in order per key.

use std::collections::{HashMap, HashSet};

use anyhow::{Context, ensure};
use async_nats::jetstream;
use async_nats::jetstream::consumer::{DeliverPolicy, pull};
use futures_util::StreamExt;

/// Reads the whole stream and checks it against the number of committed events. The first `skipped` messages do not count.
pub(crate) async fn stream_holds(
    jetstream: &jetstream::Context,
    skipped: usize,
    committed: usize,
) -> anyhow::Result<()> {
    let stream = jetstream.get_stream(sagamesh::STREAM).await?;
    let stored = usize::try_from(stream.cached_info().state.messages)? - skipped;
    let deliver_policy = DeliverPolicy::ByStartSequence { start_sequence: skipped as u64 + 1 };
    let config = pull::OrderedConfig { headers_only: true, deliver_policy, ..pull::OrderedConfig::default() };
    let mut messages = stream.create_consumer(config).await?.messages().await?.take(stored);
    let mut ids = HashSet::new();
    // Each publishing service numbers a key's events separately.
    let mut versions: HashMap<(String, String), u64> = HashMap::new();
    while let Some(message) = messages.next().await {
        let message = message?;
        let headers = message.headers.as_ref().context("a message without headers")?;
        let header = |name: &str| headers.get(name).map(ToString::to_string).with_context(|| format!("no {name}"));
        if !ids.insert(header("ce-id")?) {
            continue;
        }
        let version: u64 = header("ce-sequence")?.parse()?;
        let last = versions.entry((header("ce-source")?, header("ce-partitionkey")?)).or_default();
        ensure!(version == *last + 1, "a key went from version {last} to {version}");
        *last = version;
    }
    ensure!(ids.len() == committed, "{committed} events were committed, {} are in the stream", ids.len());
    ensure!(stored == committed, "{stored} messages for {committed} events: something was stored twice");
    Ok(())
}
