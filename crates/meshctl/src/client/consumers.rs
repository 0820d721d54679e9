//! Lists a stream's consumers, including those whose server does not respond.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::base::outcome::Failure;
use crate::client::broker::Broker;
use crate::project::nats::Declaration;

/// What a cluster says when it is asked for all consumers of a stream.
#[derive(Debug, Default)]
pub(crate) struct Listed {
    /// What is known about each, ephemeral ones included.
    pub(crate) found: Vec<Value>,
    /// The names of those about which their servers said nothing. Whether one is ephemeral is not told.
    missing: Vec<String>,
}

impl Listed {
    /// Reads the list to its end.
    ///
    /// # Errors
    /// When it cannot be asked for.
    pub(crate) async fn read(broker: &Broker, stream: &str) -> anyhow::Result<Self> {
        let mut listed = Self::default();
        loop {
            let page = broker.api(&format!("CONSUMER.LIST.{stream}"), &json!({ "offset": listed.place() })).await;
            let page = page.map_err(|error| error.during(format!("cannot list the consumers of {stream}")))?;
            if !listed.take(&page) {
                return Ok(listed);
            }
        }
    }

    /// Takes a page; whether there is another one.
    fn take(&mut self, page: &Value) -> bool {
        let before = self.place();
        self.found.extend(page["consumers"].as_array().cloned().unwrap_or_default());
        let missing = page["missing"].as_array().into_iter().flatten().filter_map(Value::as_str);
        self.missing.extend(missing.map(str::to_owned));
        let total = page["total"].as_u64().and_then(|total| usize::try_from(total).ok()).unwrap_or_default();
        let place = self.place();
        place > before && place < total
    }

    /// Where the next page begins: the server counts the missing ones, too. One may be described all the same, from what the
    /// cluster remembers of it.
    fn place(&self) -> usize {
        let found = self.found.iter().filter_map(|consumer| consumer["name"].as_str());
        found.chain(self.missing.iter().map(String::as_str)).collect::<BTreeSet<_>>().len()
    }

    /// Makes sure that no declared consumer is taken for absent because its server is. Others may be missing: what a reader left
    /// behind on a server that stopped is.
    ///
    /// # Errors
    /// Unreachable, with the names.
    pub(crate) fn has_all_of(&self, declaration: &Declaration) -> anyhow::Result<()> {
        let declared = self.missing.iter().filter(|name| declaration.consumers.contains_key(*name));
        let silent: Vec<&str> = declared.map(String::as_str).collect();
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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn consumers(names: &[&str]) -> Vec<Value> {
        names.iter().map(|name| json!({ "name": name })).collect()
    }

    #[test]
    fn the_next_page_begins_behind_those_that_are_missing() {
        let mut listed = Listed::default();
        assert!(listed.take(&json!({ "total": 5, "consumers": consumers(&["a", "c"]), "missing": ["b"] })));
        assert_eq!(listed.place(), 3);
        assert!(!listed.take(&json!({ "total": 5, "consumers": consumers(&["e"]), "missing": ["d"] })));
        assert_eq!((listed.place(), listed.found.len()), (5, 3));
    }

    #[test]
    fn who_is_missing_and_described_counts_once() {
        let mut listed = Listed::default();
        assert!(listed.take(&json!({ "total": 3, "consumers": consumers(&["a", "b"]), "missing": ["b"] })));
        assert_eq!(listed.place(), 2);
    }

    #[test]
    fn a_list_ends_with_a_page_that_says_nothing_new() {
        let mut listed = Listed::default();
        assert!(!listed.take(&json!({ "total": 0, "consumers": [] })));
        assert!(listed.take(&json!({ "total": 2, "consumers": consumers(&["a"]) })));
        assert!(!listed.take(&json!({ "total": 2, "consumers": null })), "the other one was deleted meanwhile");
    }

    #[test]
    fn only_a_declared_consumer_that_is_missing_counts() {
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
