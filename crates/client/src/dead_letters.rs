//! Reads the dead letters of a service, for the commands that count them.

use ::control::dead::{LIMIT_MAX, Page, Summary};
use ::control::endpoint::Endpoint;
use serde_json::{Value, json};

use crate::broker::{Broker, RequestError};
use crate::control;

/// Reading stops after this many dead letters.
const READ_MAX: usize = 10_000;

/// The dead letters of a service that are not discarded, newest first.
#[derive(Debug, Default)]
pub struct Waiting {
    /// A summary of each dead letter that was read.
    pub letters: Vec<Summary>,
    /// Whether the list is truncated, with older dead letters unread.
    pub is_cut: bool,
}

impl Waiting {
    /// Their number, for a sentence.
    pub fn count(&self) -> String {
        format!("{}{}", self.letters.len(), if self.is_cut { " or more" } else { "" })
    }
}

/// Reads the dead letters with this reason, or all of them.
pub async fn waiting(broker: &Broker, service: &str, reason: Option<&str>) -> Result<Waiting, RequestError> {
    matching(broker, service, &json!({ "reason": reason })).await
}

/// Reads the dead letters of one subscriber, which the service need not have.
pub async fn of_subscriber(broker: &Broker, service: &str, subscriber: &str) -> Result<Waiting, RequestError> {
    matching(broker, service, &json!({ "subscriber": subscriber })).await
}

async fn matching(broker: &Broker, service: &str, filter: &Value) -> Result<Waiting, RequestError> {
    let (mut letters, mut cursor) = (Vec::new(), None::<i64>);
    loop {
        let question = json!({ "filter": filter, "limit": LIMIT_MAX, "cursor": cursor });
        let page: Page = control::ask_for(broker, service, Endpoint::DeadList.name(), &question).await?;
        cursor = page.next_cursor;
        letters.extend(page.letters);
        if cursor.is_none() || letters.len() >= READ_MAX {
            return Ok(Waiting { letters, is_cut: cursor.is_some() });
        }
    }
}
