//! Reads the dead letters of a service, for the commands that count them.

use ::control::Endpoint;
use ::control::dead::{LIMIT_MAX, Page, Summary};
use serde_json::json;

use crate::client::broker::{Broker, RequestError};
use crate::client::control;

/// Reading stops after this many dead letters.
const READ_MAX: usize = 10_000;

/// The dead letters of a service that are not discarded, newest first.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pub(crate) letters: Vec<Summary>,
    /// Whether the list is truncated, with older dead letters unread.
    pub(crate) is_cut: bool,
}

/// Reads the dead letters with this reason, or all of them.
pub(crate) async fn waiting(broker: &Broker, service: &str, reason: Option<&str>) -> Result<Waiting, RequestError> {
    let (mut letters, mut cursor) = (Vec::new(), None::<i64>);
    loop {
        let question = json!({ "filter": { "reason": reason }, "limit": LIMIT_MAX, "cursor": cursor });
        let page: Page = control::ask_for(broker, service, Endpoint::DeadList.name(), &question).await?;
        cursor = page.next_cursor;
        letters.extend(page.letters);
        if cursor.is_none() || letters.len() >= READ_MAX {
            return Ok(Waiting { letters, is_cut: cursor.is_some() });
        }
    }
}
