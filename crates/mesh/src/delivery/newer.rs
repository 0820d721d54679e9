//! Versions from the future: put off for a while, then kept.

use std::sync::Arc;
use std::time::Duration;

use envelope::DecodeError;

use super::{Delivery, ErasedSubscriber, Inbox, Incoming, Outcome, ParkReason, Retry, RetryCause, Verdict, reporting};
use crate::base::clock::jittered;

/// The wait before a message of an unknown version is looked at again.
const NEWER_VERSION_DELAY: Duration = Duration::from_secs(5);

impl<I: Inbox> Delivery<I> {
    /// A version that this build does not know shows in the headers alone: it is put off without counting anything, and
    /// parked when no build that knows it has come within the window, or too many wait here already. What was handled already as its older twin is a repeat,
    /// and nothing has to wait behind it.
    pub(super) async fn newer_version(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
    ) -> Option<Verdict> {
        let (got, known) = (incoming.metadata().ok()?.event_type.major, subscriber.event_type().major);
        if got <= known {
            return None;
        }
        match self.inbox.is_concluded(incoming.id(), subscriber.name()).await {
            Ok(true) => return Some(Verdict::Duplicate),
            Ok(false) => {}
            Err(error) => return Some(self.unavailable(&error)),
        }
        if incoming.waited() < self.newer_version_wait && !self.held.are_too_many() {
            let after = jittered(NEWER_VERSION_DELAY, &*self.context.clock);
            reporting::newer_version(&self.context, &**subscriber, incoming, after);
            return Some(Verdict::Retry(Retry { after, cause: RetryCause::NewerVersion }));
        }
        let error = DecodeError::NewerMajor { got, known };
        let outcome = Outcome::Parked(ParkReason::NewerVersion, error.to_string());
        Some(self.keep(subscriber.name(), incoming, 0, &outcome).await)
    }
}
