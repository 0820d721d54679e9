//! Reads the dead letters of a service, for the commands that count them.

use protocol::dead::{Filter, LIMIT_MAX, ListRequest, Summary};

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
    matching(broker, service, Filter { reason: reason.map(str::to_owned), ..Filter::default() }).await
}

/// Reads the dead letters of one subscriber, which the service need not have.
pub async fn of_subscriber(broker: &Broker, service: &str, subscriber: &str) -> Result<Waiting, RequestError> {
    matching(broker, service, Filter { subscriber: Some(subscriber.to_owned()), ..Filter::default() }).await
}

async fn matching(broker: &Broker, service: &str, filter: Filter) -> Result<Waiting, RequestError> {
    let mut request = ListRequest { filter, limit: Some(LIMIT_MAX), cursor: None };
    let mut letters = Vec::new();
    loop {
        let page = control::ask(broker, service, &request).await?;
        request.cursor = page.next_cursor;
        letters.extend(page.letters);
        if request.cursor.is_none() || letters.len() >= READ_MAX {
            return Ok(Waiting { letters, is_cut: request.cursor.is_some() });
        }
    }
}
