//! Reads and writes a stream's consumers. A list includes those whose server does not respond.

use std::collections::BTreeSet;

use cli_base::outcome::Failure;
use project::nats::{Config, Declaration};
use serde_json::{Value, json};

use crate::STREAM;
use crate::broker::{Broker, RequestError};
use crate::jetstream::ConsumerInfo;

/// The result of listing all consumers of a stream.
#[derive(Debug, Default)]
pub struct Listed {
    /// The server's information on each consumer, ephemeral ones included.
    pub found: Vec<Value>,
    /// The names of the consumers whose servers did not reply. The list does not show which are ephemeral.
    missing: Vec<String>,
}

impl Listed {
    /// Reads all pages of the list.
    ///
    /// # Errors
    /// When the request fails.
    pub async fn read(broker: &Broker, stream: &str) -> anyhow::Result<Self> {
        let mut listed = Self::default();
        loop {
            let page = broker.api(&format!("CONSUMER.LIST.{stream}"), &json!({ "offset": listed.next_offset() })).await;
            let page = page.map_err(|error| error.during(format!("cannot list the consumers of {stream}")))?;
            if !listed.take(&page) {
                return Ok(listed);
            }
        }
    }

    /// Adds a page, and returns whether another one follows.
    fn take(&mut self, page: &Value) -> bool {
        let before = self.next_offset();
        self.found.extend(page["consumers"].as_array().cloned().unwrap_or_default());
        let missing = page["missing"].as_array().into_iter().flatten().filter_map(Value::as_str);
        self.missing.extend(missing.map(str::to_owned));
        let total = page["total"].as_u64().and_then(|total| usize::try_from(total).ok()).unwrap_or_default();
        let next_offset = self.next_offset();
        next_offset > before && next_offset < total
    }

    /// The offset of the next page. The server counts missing consumers too. A missing one may also be listed as found, from
    /// the cluster's metadata, and counts once.
    fn next_offset(&self) -> usize {
        let found = self.found.iter().filter_map(|consumer| consumer["name"].as_str());
        found.chain(self.missing.iter().map(String::as_str)).collect::<BTreeSet<_>>().len()
    }

    /// Fails if a declared consumer's server did not reply, so that the consumer is not mistaken for absent. Undeclared ones
    /// may be missing, such as an ephemeral consumer left on a stopped server.
    ///
    /// # Errors
    /// Unreachable, with the names of the missing consumers.
    pub fn has_all_of(&self, declaration: &Declaration) -> anyhow::Result<()> {
        self.has_all_that(|name| declaration.consumers.contains_key(name))
    }

    /// Like [`Listed::has_all_of`], for the names that `is_declared` accepts.
    ///
    /// # Errors
    /// Unreachable, with the names of the missing consumers.
    pub fn has_all_that(&self, is_declared: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        let silent: Vec<&str> = self.missing.iter().map(String::as_str).filter(|name| is_declared(name)).collect();
        if silent.is_empty() {
            return Ok(());
        }
        Err(Failure::unreachable(format!("the servers that hold these consumers do not answer: {}", silent.join(", "))))
    }
}

/// The server's information on each consumer of the stream, ephemeral ones included. Consumers whose server is unavailable
/// are left out.
///
/// # Errors
/// When the request fails.
pub async fn list(broker: &Broker, stream: &str) -> anyhow::Result<Vec<Value>> {
    Ok(Listed::read(broker, stream).await?.found)
}

/// Like [`list`], with typed entries.
pub async fn infos(broker: &Broker, stream: &str) -> anyhow::Result<Vec<ConsumerInfo>> {
    Ok(serde_json::from_value(list(broker, stream).await?.into())?)
}

/// A service's durable consumer.
///
/// # Errors
/// A usage error when it has none.
pub async fn durable(broker: &Broker, service: &str) -> anyhow::Result<ConsumerInfo> {
    broker.consumer_info(STREAM, service).await.map_err(|error| match error.is_not_found() {
        true => Failure::usage(format!("{service} has no durable consumer on {STREAM}")),
        false => error.during(format!("cannot read the durable consumer of {service}")),
    })
}

/// Sends a consumer's whole configuration. `action` is `create` or `update`; without one, the server would do either.
pub async fn put(
    broker: &Broker,
    stream: &str,
    name: &str,
    action: &str,
    config: &Config,
) -> Result<Value, RequestError> {
    let request = json!({ "stream_name": stream, "config": config, "action": action });
    broker.api(&format!("CONSUMER.CREATE.{stream}.{name}"), &request).await
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn consumers(names: &[&str]) -> Vec<Value> {
        names.iter().map(|name| json!({ "name": name })).collect()
    }

    #[test]
    fn the_next_offset_counts_missing_consumers() {
        let mut listed = Listed::default();
        assert!(listed.take(&json!({ "total": 5, "consumers": consumers(&["a", "c"]), "missing": ["b"] })));
        assert_eq!(listed.next_offset(), 3);
        assert!(!listed.take(&json!({ "total": 5, "consumers": consumers(&["e"]), "missing": ["d"] })));
        assert_eq!((listed.next_offset(), listed.found.len()), (5, 3));
    }

    #[test]
    fn a_consumer_that_is_both_missing_and_found_counts_once() {
        let mut listed = Listed::default();
        assert!(listed.take(&json!({ "total": 3, "consumers": consumers(&["a", "b"]), "missing": ["b"] })));
        assert_eq!(listed.next_offset(), 2);
    }

    #[test]
    fn paging_stops_at_a_page_without_new_consumers() {
        let mut listed = Listed::default();
        assert!(!listed.take(&json!({ "total": 0, "consumers": [] })));
        assert!(listed.take(&json!({ "total": 2, "consumers": consumers(&["a"]) })));
        assert!(!listed.take(&json!({ "total": 2, "consumers": null })), "the other one was deleted meanwhile");
    }

    #[test]
    fn a_missing_consumer_is_an_error_only_if_declared() {
        let declaration = Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap();
        let missing = |names: &[&str]| {
            let mut listed = Listed::default();
            listed.take(&json!({ "total": names.len(), "consumers": [], "missing": names }));
            listed.has_all_of(&declaration)
        };
        assert!(missing(&[]).is_ok() && missing(&["pRx4k2Vb"]).is_ok());
        let error = missing(&["orders", "pRx4k2Vb", "payments"]).unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(Failure::Unreachable(_))), "{error:?}");
        assert_eq!(error.to_string(), "the servers that hold these consumers do not answer: orders, payments");
    }
}
