//! The parameters in the address of a list. Mail programs and chats add their own, so a page leaves unknown ones out, and says so.

use std::collections::{BTreeMap, BTreeSet};

use minijinja::value::Serde;
use minijinja::{Value, context};
use url::form_urlencoded;

pub(super) struct Address {
    known: Vec<(String, String)>,
    pub(super) ignored: BTreeSet<String>,
}

impl Address {
    /// An empty value counts as absent.
    pub(super) fn read(query: Option<&str>, names: &[&str]) -> Self {
        let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned();
        let (known, unknown): (Vec<_>, Vec<_>) =
            pairs.filter(|(_, value)| !value.is_empty()).partition(|(name, _)| names.contains(&name.as_str()));
        Self { known, ignored: unknown.into_iter().map(|(name, _)| name).collect() }
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.known.retain(|(known, _)| known != name);
    }

    /// The known parameters as a query string.
    pub(super) fn query(&self) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.known).finish()
    }

    /// `query` is for links that keep the parameters. Repeated ones are joined with commas.
    pub(super) fn context(&self) -> Value {
        let mut query: BTreeMap<&str, String> = BTreeMap::new();
        for (name, value) in &self.known {
            let joined = query.entry(name).or_default();
            if !joined.is_empty() {
                joined.push(',');
            }
            joined.push_str(value);
        }
        context! { query => Serde(&query), ignored => Serde(&self.ignored) }
    }
}
