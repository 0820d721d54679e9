//! The headers of a demo request, such as its tenant.

use std::collections::BTreeMap;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;

/// A table of names and values. A mistake in it is reported when the file is read.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct Headers(pub HeaderMap);

impl TryFrom<BTreeMap<String, String>> for Headers {
    type Error = String;

    /// The error omits the value, which may be a token.
    fn try_from(table: BTreeMap<String, String>) -> Result<Self, String> {
        let header = |(name, value): (String, String)| {
            let parsed = HeaderName::try_from(&name)
                .map_err(|_| format!("{name:?} cannot name a header: use letters, digits and -"))?;
            let value = HeaderValue::try_from(value)
                .map_err(|_| format!("the header {name} has a line break or a control character: remove it"))?;
            Ok((parsed, value))
        };
        table.into_iter().map(header).collect::<Result<_, _>>().map(Self)
    }
}
