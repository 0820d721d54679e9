//! Finds the flow that a key has started, in the observer's index or the stream.

use std::collections::BTreeMap;

use async_nats::jetstream::consumer::DeliverPolicy;
use cli_base::outcome::Failure;
use cli_base::output::{Escaped, Progress};
use client::broker::Broker;
use client::reader::Scan;
use envelope::{Metadata, ids};
use flows::RecordedEvent;
use uuid::Uuid;

use super::index::{self, Index};
use super::name::FlowName;

/// The flows that a key has started, each with the name of its first event.
type Namesakes = BTreeMap<Uuid, String>;

impl FlowName {
    /// Finds the flow that a key has started. Fails with a list if it has started several, as for user 1 and order 1.
    pub(crate) async fn look_up(&self, broker: &Broker) -> anyhow::Result<Self> {
        if !self.is_key() || self.found.is_some() {
            return Ok(self.clone());
        }
        let indexed = match Index::open(broker).await {
            Some(index) => index::or_stream(self.in_index(&index).await),
            None => None,
        };
        // The index may have dropped a flow that the stream still has.
        let flows = match indexed.filter(|flows| !flows.is_empty()) {
            Some(flows) => flows,
            None => self.in_stream(broker).await?,
        };
        if flows.len() > 1 {
            let lines: Vec<String> = flows.iter().map(|(id, event)| format!("\n  {id}  begins with {event}")).collect();
            let key = Escaped(&self.text);
            return Err(Failure::usage(format!(
                "{} flows have the key {key}, so name one by its id:{}",
                flows.len(),
                lines.concat()
            )));
        }
        Ok(Self { text: self.text.clone(), found: flows.into_keys().next() })
    }

    /// The key, if it was looked up and no flow was found.
    pub(crate) fn unknown_key(&self) -> Option<&str> {
        (self.is_key() && self.found.is_none()).then_some(&self.text)
    }

    async fn in_index(&self, index: &Index<'_>) -> anyhow::Result<Namesakes> {
        let mut flows = index.started_with(&self.text).await?;
        for event in &index.tail {
            self.note_flow_of(event.metadata(), &mut flows);
        }
        Ok(flows)
    }

    async fn in_stream(&self, broker: &Broker) -> anyhow::Result<Namesakes> {
        let mut scan = Scan::open(broker, &self.subjects(), DeliverPolicy::All).await?;
        let mut progress = Progress::new("looking for the key's flows", scan.total());
        let mut flows = Namesakes::new();
        let mut read = 0;
        while let Some(message) = scan.next().await? {
            if let Ok(event) = RecordedEvent::read(&message) {
                self.note_flow_of(&event.metadata, &mut flows);
            }
            read += 1;
            progress.at(read);
        }
        Ok(flows)
    }

    /// An event about the key in an unrelated flow shows no flow of that key.
    fn note_flow_of(&self, event: &Metadata, flows: &mut Namesakes) {
        if event.key != self.text {
            return;
        }
        let flow = event.flow_of_key();
        if flow == event.correlation_id || flow != ids::flow(&event.key) {
            flows.entry(flow).or_insert_with(|| event.event_type.qualified_name());
        }
    }
}
