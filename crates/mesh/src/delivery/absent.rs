//! Stands in for a subscriber that the service has declared and this build lacks.
//!
//! During a rollout, and after a rollback, such a build receives that subscriber's events too. It parks them like those of a
//! paused subscriber, and a replica that has the subscriber works them off.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use envelope::{DecodeError, EventType};
use futures_util::future::BoxFuture;
use protocol::nats::DeclaredSubscriber;

use super::registry::Declaration;
use super::{ErasedSubscriber, Incoming, Prepared, Registry, Setback};
use crate::handler::failure::Failure;
use crate::handler::kind::HandlerKind;
use crate::handler::options::Options;
use crate::handler::subscriber::Handled;

/// The detail of an absent subscriber's parked delivery.
const ABSENT: &str = "the replica that received it does not have this subscriber";

/// The outcome of each delivery to an absent subscriber.
pub(super) fn outcome() -> Setback {
    Setback::Postponed(Duration::ZERO, ABSENT.to_owned())
}

struct Absent(Declaration);

/// A delivery to an absent subscriber.
struct Unhandled;

impl Absent {
    /// The runtime needs names that live as long as the process. Each is leaked once, however often it is declared.
    fn new(name: &str, declared: &DeclaredSubscriber) -> Option<Self> {
        static LEAKED: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
        let (domain, event) = declared.event.split_once('.')?;
        let event = EventType::new(domain, event, *declared.majors.iter().max()?).ok()?;
        let mut leaked = LEAKED.lock().unwrap_or_else(PoisonError::into_inner);
        let name = leaked.get(name).copied().unwrap_or_else(|| name.to_owned().leak());
        leaked.insert(name);
        let older_majors = declared.majors.iter().copied().filter(|major| *major < event.major).collect();
        Some(Self(Declaration::new(name, HandlerKind::Absent, event, older_majors)))
    }
}

impl<Context> ErasedSubscriber<Context> for Absent {
    fn declaration(&self) -> &Declaration {
        &self.0
    }

    fn options(&self) -> Options {
        Options::DEFAULT
    }

    fn prepare(self: Arc<Self>, _: &Incoming, _: u32) -> Result<Box<dyn Prepared<Context>>, DecodeError> {
        Ok(Box::new(Unhandled))
    }
}

impl<Context> Prepared<Context> for Unhandled {
    /// A delivery is parked before it gets here. Any other caller gets an error, so that nothing is settled without a handler.
    fn run<'a>(self: Box<Self>, _: &'a mut Context) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async { Err(Failure::Retry(anyhow::anyhow!(ABSENT))) })
    }
}

impl<Context> Registry<Context> {
    /// Stand-ins for the declared subscribers that this registry lacks.
    pub(crate) fn absent(&self, declared: &BTreeMap<String, DeclaredSubscriber>) -> Self {
        self.add_absent(Self::default(), declared)
    }

    /// This registry's subscribers, and the [`absent`](Self::absent) ones.
    pub(crate) fn with_absent(&self, declared: &BTreeMap<String, DeclaredSubscriber>) -> Self {
        self.add_absent(self.clone(), declared)
    }

    fn add_absent(&self, mut to: Self, declared: &BTreeMap<String, DeclaredSubscriber>) -> Self {
        let lacking = declared.iter().filter(|(name, _)| self.named(name).is_none());
        for absent in lacking.filter_map(|(name, declared)| Absent::new(name, declared)) {
            to.push(Arc::new(absent));
        }
        to
    }
}
