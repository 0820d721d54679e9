//! Shortens the wait for the claims of a crashed process, without shortening the time that a handler has.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sagamesh::testing::RunningKv;
use sagamesh::{Failure, Handled, Kv, KvService, Policy, Received, Service, Subscriber};

use crate::crash::Replica;
use crate::fixtures::kv::probe::SendNote;
use crate::fixtures::kv::world::KvWorld;
use crate::probe::{AnswerOpened, Opened, SERVICE};

/// How long another process's claim must stay unchanged to count as abandoned.
const CLAIMS_LAST: Duration = Duration::from_secs(2);

/// A service takes the life of a claim from its subscribers' timeouts, once, when it starts. Only then is this one short.
struct ShortClaims {
    note: SendNote,
    has_started: Arc<AtomicBool>,
}

impl Subscriber<Kv> for ShortClaims {
    type Event = Opened;
    const NAME: &'static str = SendNote::NAME;

    fn policy(&self) -> Policy {
        let policy = self.note.policy();
        if self.has_started.load(Ordering::SeqCst) { policy } else { Policy { timeout: CLAIMS_LAST, ..policy } }
    }

    async fn handle(&self, kv: &mut Kv, received: Received<Opened>) -> Result<Handled, Failure> {
        self.note.handle(kv, received).await
    }
}

async fn start<T>(subscriber: AnswerOpened, run: impl AsyncFnOnce(KvService) -> T) -> T {
    let has_started = Arc::new(AtomicBool::new(false));
    let subscriber = ShortClaims { note: SendNote(subscriber), has_started: Arc::clone(&has_started) };
    let running = run(Service::without_database(SERVICE, "test").subscribe(subscriber)).await;
    has_started.store(true, Ordering::SeqCst);
    running
}

pub(crate) async fn run_with_short_claims(world: &KvWorld, subscriber: AnswerOpened) -> RunningKv {
    start(subscriber, async |service| world.run(service).await).await
}

/// Runs a replica that crashes when it is dropped.
pub(crate) async fn doom_with_short_claims(world: &KvWorld, subscriber: AnswerOpened) -> Replica {
    start(subscriber, async |service| Replica::start_kv(service, world.config()).await).await
}
