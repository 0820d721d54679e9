//! Which page of a flow's timeline a request asks for.

use uuid::Uuid;

use super::filter::{pairs, parse};
use crate::error::Error;

const LIMIT_MAX: u32 = 1_000;

/// Selects a page of a flow's timeline. The default is the first page, of the largest size.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Paging {
    /// A cursor of another page.
    pub cursor: Option<u64>,
    /// Without a cursor: the id of an event that the page is to have.
    pub event: Option<Uuid>,
    /// The messages on a page, from 1 to 1,000. Duplicates and further versions of an event count.
    pub limit: Option<u32>,
    /// A cursor of the events about the flow's key in other flows.
    pub elsewhere: Option<u64>,
}

impl Paging {
    /// Reads a query string. Other parameters are ignored.
    ///
    /// # Errors
    /// When a value cannot be used.
    pub fn parse(query: &str) -> Result<Self, Error> {
        let mut paging = Self::default();
        for (name, value) in pairs(query) {
            match name.as_str() {
                "cursor" => paging.cursor = Some(parse(&name, &value)?),
                "event" => paging.event = Some(parse(&name, &value)?),
                "limit" => paging.limit = Some(parse(&name, &value)?),
                "elsewhere" => paging.elsewhere = Some(parse(&name, &value)?),
                _ => {}
            }
        }
        Ok(paging)
    }

    pub(super) fn checked_limit(&self) -> Result<u32, Error> {
        let limit = Some(self.limit.unwrap_or(LIMIT_MAX)).filter(|limit| (1..=LIMIT_MAX).contains(limit));
        limit.ok_or_else(|| Error::invalid("limit", format!("it has to be between 1 and {LIMIT_MAX}")))
    }
}
