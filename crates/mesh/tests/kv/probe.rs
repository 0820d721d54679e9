//! The test domain: an event, and a subscriber that sends a note, an external effect that cannot be rolled back.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use envelope::Event;
use mesh::{Backoff, Failure, Handled, Kv, KvService, Policy, Rate, Received, Service, Subscriber};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

/// The name of the service and of its durable consumer.
pub(crate) const SERVICE: &str = "probe";

/// Something happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Happened {
    pub(crate) id: Uuid,
    pub(crate) n: u32,
}

impl Event for Happened {
    const DOMAIN: &'static str = "shop";
    const NAME: &'static str = "happened";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// The handler's behaviour after it has sent its note.
#[derive(Debug, Clone)]
pub(crate) enum Act {
    Done,
    /// Returns `Handled::NoEffect`.
    Nothing,
    Fail(&'static str),
    Reject,
    /// Asks for a retry after this time.
    RetryAfter(Duration),
    /// Fails with an outage: a dependency is unavailable.
    Outage,
    /// Never returns.
    Hang,
    /// Returns when the test releases it.
    Wait(watch::Receiver<bool>),
    Linger(Duration),
    /// Panics.
    Panic,
}

/// One run of the handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Note {
    pub(crate) event_id: Uuid,
    pub(crate) n: u32,
    pub(crate) attempt: u32,
}

type Script = dyn Fn(&Received<Happened>) -> Act + Send + Sync;

/// Sends a note for each event, then follows its script. Clones share the notes, as replicas share an external system.
#[derive(Clone)]
pub(crate) struct SendNote {
    script: Arc<Script>,
    policy: Policy,
    rate_limit: Option<Rate>,
    notes: watch::Sender<Vec<Note>>,
    inside: Arc<Mutex<(u32, u32)>>,
}

impl SendNote {
    pub(crate) fn always() -> Self {
        Self::script(|_| Act::Done)
    }

    pub(crate) fn script(script: impl Fn(&Received<Happened>) -> Act + Send + Sync + 'static) -> Self {
        let backoff = Backoff { first: Duration::from_millis(50), longest: Duration::from_millis(200) };
        let policy = Policy { attempts_max: 3, backoff, timeout: Duration::from_secs(5) };
        Self {
            script: Arc::new(script),
            policy,
            rate_limit: None,
            notes: watch::Sender::default(),
            inside: Arc::default(),
        }
    }

    /// A subscriber with another script that shares these notes.
    pub(crate) fn then(&self, script: impl Fn(&Received<Happened>) -> Act + Send + Sync + 'static) -> Self {
        Self { script: Arc::new(script), ..self.clone() }
    }

    /// Raises the handler's timeout to the test's own limit.
    pub(crate) fn patient(self) -> Self {
        Self { policy: Policy { timeout: crate::world::PATIENCE, ..self.policy }, ..self }
    }

    pub(crate) fn retrying_for_ever(self) -> Self {
        Self { policy: Policy { attempts_max: u32::MAX, ..self.policy }, ..self }
    }

    /// Sets a fixed back-off between attempts.
    pub(crate) fn waiting(self, wait: Duration) -> Self {
        Self { policy: Policy { backoff: Backoff { first: wait, longest: wait }, ..self.policy }, ..self }
    }

    /// Allows a single attempt, with this timeout.
    pub(crate) fn once_within(self, timeout: Duration) -> Self {
        Self { policy: Policy { attempts_max: 1, timeout, ..self.policy }, ..self }
    }

    pub(crate) fn limited(self, rate: Rate) -> Self {
        Self { rate_limit: Some(rate), ..self }
    }

    /// Every note so far, in order.
    pub(crate) fn notes(&self) -> Vec<Note> {
        self.notes.borrow().clone()
    }

    /// Waits until at least this many notes were sent.
    pub(crate) async fn until(&self, notes: usize) {
        self.notes.subscribe().wait_for(|sent| sent.len() >= notes).await.unwrap();
    }

    /// The highest number of concurrent handler runs so far.
    pub(crate) fn most_at_once(&self) -> u32 {
        self.inside.lock().unwrap().1
    }
}

impl Subscriber<Kv> for SendNote {
    type Event = Happened;
    const NAME: &'static str = "send-note";

    fn policy(&self) -> Policy {
        self.policy
    }

    fn rate_limit(&self) -> Option<Rate> {
        self.rate_limit
    }

    async fn handle(&self, _: &mut Kv, received: Received<Happened>) -> Result<Handled, Failure> {
        {
            let mut inside = self.inside.lock().unwrap();
            inside.0 += 1;
            inside.1 = inside.1.max(inside.0);
        }
        let note = Note { event_id: received.metadata.id, n: received.event.n, attempt: received.attempt };
        self.notes.send_modify(|notes| notes.push(note));
        let act = (self.script)(&received);
        match act {
            Act::Wait(mut released) => drop(released.wait_for(|released| *released).await),
            Act::Linger(time) => crate::world::elapse(time).await,
            Act::Hang => std::future::pending().await,
            Act::Panic => panic!("as scripted"),
            Act::Done | Act::Nothing | Act::Fail(_) | Act::Reject | Act::RetryAfter(_) | Act::Outage => {}
        }
        self.inside.lock().unwrap().0 -= 1;
        match (self.script)(&received) {
            Act::Fail(why) => Err(anyhow::anyhow!(why).into()),
            Act::Reject => Err(Failure::Reject(anyhow::anyhow!("not now, not ever"))),
            Act::Outage => Err(Failure::Outage(anyhow::anyhow!("the dependency is unavailable"))),
            Act::RetryAfter(delay) => Err(Failure::retry_after(delay, "too many requests")),
            Act::Nothing => Ok(Handled::NoEffect("no_need")),
            _ => Ok(Handled::Effect),
        }
    }
}

/// The service with this subscriber.
pub(crate) fn service(subscriber: SendNote) -> KvService {
    Service::without_database(SERVICE, "test").subscribe(subscriber)
}

/// The `n`th event of the key `key`.
pub(crate) fn happened(key: u128, n: u32) -> Happened {
    Happened { id: Uuid::from_u128(key), n }
}
