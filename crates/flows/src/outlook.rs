//! Finds out whether the event of an act will be handled at once, or will wait behind a blocked key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cli_base::text::Escaped;
use protocol::act::{Action, Preview};
use protocol::explain::Blocker;
use protocol::holdup::{Holdups, HoldupsRequest};
use uuid::Uuid;

use crate::blocker::Named;
use crate::kinds::Kinds;

/// The most earlier events of a key that a service is asked about.
const EARLIER_MAX: usize = 200;

/// The obstacles between an act and its effect, in words.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outlook {
    /// The waits of the act's own event.
    pub waits: Vec<String>,
    /// The waits of events that may follow from it, and the services that could not be asked.
    pub remarks: Vec<String>,
}

/// Gets the [`Outlook`] of each act of one operation.
#[derive(Debug)]
pub struct Outlooks<'a> {
    kinds: &'a Kinds,
    /// The services that have not answered. They are not asked again, so that a frozen one delays one act only.
    silent: Mutex<BTreeSet<String>>,
}

impl<'a> Outlooks<'a> {
    /// How long a caller should wait for a service.
    pub const TIMEOUT: Duration = Duration::from_secs(5);

    /// For a mesh with these kinds of flows.
    pub fn new(kinds: &'a Kinds) -> Self {
        Self { kinds, silent: Mutex::default() }
    }

    /// `earlier` has the occurrence ids and types of the flow's events about the act's key, oldest first. `ask` sends
    /// a request to the endpoint `explain` of a service.
    pub async fn of<Reply: Future<Output = Option<Holdups>>>(
        &self,
        action: &Action,
        preview: &Preview,
        earlier: &[(Uuid, String)],
        ask: impl Fn(String, HoldupsRequest) -> Reply,
    ) -> Outlook {
        let mut outlook = Outlook::default();
        let (event, key) = match (action, preview.scheduled.first()) {
            (Action::Publish { event, key, .. }, _) => (event, key),
            (Action::Fire { .. }, Some(timer)) => (&timer.event, &timer.key),
            _ => return outlook,
        };
        let earlier = BTreeMap::from_iter(earlier.iter().rev().take(EARLIER_MAX).cloned());
        for entry in &self.kinds.services {
            let service = &entry.service;
            let reached = Vec::from_iter(entry.reactions.iter().filter(|it| self.kinds.graph.leads_to(event, &it.on)));
            if reached.is_empty() {
                continue;
            }
            let direct = Vec::from_iter(reached.iter().filter(|it| it.on == *event).map(|it| &it.subscriber));
            let subscribers = reached.iter().map(|it| it.subscriber.clone()).collect();
            let request = HoldupsRequest { next_of_key: key.clone(), subscribers, earlier: earlier.clone() };
            let is_silent = self.silent().contains(service);
            let reply = if is_silent { None } else { ask(service.clone(), request).await };
            if let Some(holdups) = reply {
                outlook.add(service, &holdups, &direct);
            } else {
                self.silent().insert(service.clone());
                let doubt = format!("it may wait in {service}, which has not said whether the key is blocked");
                outlook.remarks.push(doubt);
            }
        }
        outlook
    }

    fn silent(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Outlook {
    /// Adds a line for each obstacle in a service. `direct` are its subscribers of the act's own event.
    fn add(&mut self, service: &str, holdups: &Holdups, direct: &[&String]) {
        let blocked = holdups.behind.iter().map(|(subscriber, blocker)| (subscriber, behind(service, blocker)));
        let paused = holdups.paused.iter().map(|name| (name, format!("until {} is resumed", Escaped(name))));
        let mut obstacles: BTreeMap<String, bool> = BTreeMap::new();
        for (subscriber, obstacle) in blocked.chain(paused) {
            *obstacles.entry(obstacle).or_default() |= direct.contains(&subscriber);
        }
        for (obstacle, is_direct) in obstacles {
            if is_direct {
                self.waits.push(format!("its effect in {service} will wait {obstacle}"));
            } else {
                self.remarks.push(format!("what follows from it may wait in {service} {obstacle}"));
            }
        }
    }
}

fn behind(service: &str, blocker: &Blocker) -> String {
    let advice = if blocker.why == Blocker::DEAD { "; a redrive runs that first, and a discard skips it" } else { "" };
    format!("behind {}{advice}", Named(service, blocker))
}
