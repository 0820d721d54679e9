//! Reads the services' operational events from the stream `OPS`.

use anyhow::Result;
use async_nats::jetstream;
use serde_json::Value;

use super::Shop;

const STREAM: &str = "OPS";

impl Shop {
    /// The operational events with this name that were published so far.
    ///
    /// # Errors
    /// When they cannot be read.
    pub async fn ops_events(&self, name: &str) -> Result<Vec<Value>> {
        let mut stream = jetstream::new(self.nats().admin().await?).get_stream(STREAM).await?;
        let last = stream.info().await?.state.last_sequence;
        let mut found = Vec::new();
        for sequence in 1..=last {
            let message = stream.get_raw_message(sequence).await?;
            let event: Value = serde_json::from_slice(&message.payload)?;
            if event["event"] == name {
                found.push(event);
            }
        }
        Ok(found)
    }
}
