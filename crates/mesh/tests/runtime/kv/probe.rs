//! The probe's subscriber for a service without a database.

use std::time::Duration;

use mesh::{Failure, Handled, Kv, KvService, Policy, Rate, Received, Service, Subscriber};
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, Opened, SERVICE};

/// Sends a note for each event, then follows the script. The note is the run's entry: an effect that cannot be rolled back.
pub(crate) struct SendNote(pub(crate) AnswerOpened);

impl Subscriber<Kv> for SendNote {
    type Event = Opened;
    const NAME: &'static str = "send-note";

    fn policy(&self) -> Policy {
        Subscriber::policy(&self.0)
    }

    fn rate_limit(&self) -> Option<Rate> {
        self.0.rate_limit()
    }

    async fn handle(&self, _: &mut Kv, received: Received<Opened>) -> Result<Handled, Failure> {
        self.0.enter(&received, Uuid::nil());
        self.0.act(&received).perform().await
    }
}

/// A script with three attempts. Its timeout is also the time after which a crashed process's claim counts as abandoned.
pub(super) fn script(script: impl Fn(&Received<Opened>) -> Act + Send + Sync + 'static) -> AnswerOpened {
    AnswerOpened::script(script).policy(|policy| (policy.attempts_max, policy.timeout) = (3, Duration::from_secs(5)))
}

pub(super) fn always() -> AnswerOpened {
    script(|_| Act::Answer)
}

/// Shortens the wait for an abandoned claim, in a test that does not keep a handler running.
pub(super) fn short_claims(policy: &mut Policy) {
    policy.timeout = Duration::from_secs(2);
}

/// The service with this subscriber.
pub(crate) fn service(subscriber: AnswerOpened) -> KvService {
    Service::without_database(SERVICE, "test").subscribe(SendNote(subscriber))
}
