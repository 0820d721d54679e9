//! Decides which deliveries are posted without asking the database first.
//!
//! `mesh.claim_all` then checks the key, the pause and the incarnation. Afterwards the inbox cannot tell a new claim from a
//! duplicate, so the program has to. A library does, by reporting a time above zero only for a handler that has run.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::ticket::Purpose;
use crate::sidecar::handler::RemoteSubscriber;
use crate::store::postgres::SqlInbox;

/// The subscribers that have reported a handler's time. If their last request has, the value is the server of its ticket.
#[derive(Debug, Default)]
pub(crate) struct Shortcuts(Mutex<HashMap<&'static str, Option<String>>>);

impl Shortcuts {
    fn lock(&self) -> MutexGuard<'_, HashMap<&'static str, Option<String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lets the subscriber's next deliveries take the shortcut. An outside call is made before its claim, so it never does.
pub(super) fn open(inbox: &SqlInbox, subscriber: &RemoteSubscriber, server: &str) {
    if !subscriber.kind.calls_outside() && !inbox.is_replaying && inbox.context.history.is_verified() {
        inbox.shortcuts.lock().insert(subscriber.name, Some(server.to_owned()));
    }
}

pub(super) fn close(inbox: &SqlInbox, subscriber: &str) {
    if let Some(server) = inbox.shortcuts.lock().get_mut(subscriber) {
        *server = None;
    }
}

pub(super) fn has_been_open(inbox: &SqlInbox, subscriber: &str) -> bool {
    inbox.shortcuts.lock().contains_key(subscriber)
}

/// The server and the purpose for the ticket of a first attempt, if the shortcut is open.
pub(crate) fn find(inbox: &SqlInbox, subscriber: &str) -> Option<(String, Purpose)> {
    let server = inbox.shortcuts.lock().get(subscriber)?.clone()?;
    Some((server, Purpose::Unchecked(inbox.context.history.verified_incarnation()?)))
}
