//! Says which delivery each parked one waits for now.

use std::collections::HashMap;

use protocol::explain::{Blocked, Blocker, Delivered};

use super::request::Refused;
use crate::delivery::QUEUED;
use crate::delivery::dead_letter::refusal::AUTO_RETRIED;
use crate::store::Records;

/// Returns the deliveries that are blocked. Also corrects their stored reasons, which say why they were parked and not why they
/// still wait: a tool of an earlier release reads only those.
pub(super) async fn explain(records: &impl Records, deliveries: &mut [Delivered]) -> Result<Vec<Blocked>, Refused> {
    let events = Vec::from_iter(deliveries.iter().filter(|it| goes_on(it)).map(|it| it.event_id));
    if events.is_empty() {
        return Ok(Vec::new());
    }
    let blocked = records.blocked(&events).await.map_err(|error| Refused::failed(&*error))?;
    let blockers: HashMap<_, _> =
        blocked.iter().map(|it| ((it.event_id, it.subscriber.clone()), &it.blocker)).collect();
    for delivery in deliveries.iter_mut().filter(|it| goes_on(it)) {
        correct(delivery, blockers.get(&(delivery.event_id, delivery.subscriber.clone())).copied());
    }
    Ok(blocked)
}

/// Whether a delivery is parked, and is run automatically.
fn goes_on(delivery: &Delivered) -> bool {
    delivery.state == "parked" && AUTO_RETRIED.contains(&delivery.reason.as_deref().unwrap_or_default())
}

fn correct(delivery: &mut Delivered, blocker: Option<&Blocker>) {
    let was_behind = delivery.reason.as_deref() == Some("behind");
    // In a backlog in which nothing has failed, a delivery's own reason says more than the one before it.
    let blocker = blocker.filter(|blocker| was_behind || blocker.why != Blocker::POSTPONED);
    delivery.behind = blocker.map(|blocker| blocker.event_id);
    delivery.reason = Some(if blocker.is_some() { "behind" } else { "retrying" }.to_owned());
    // A backlog is parked with one attempt, in case a first one was interrupted.
    if delivery.error.as_deref() == Some(QUEUED) && delivery.attempts == Some(1) {
        delivery.attempts = Some(0);
    }
    if let Some(Blocker { subscriber, event_id, .. }) = blocker {
        delivery.error = Some(format!("it waits for the delivery of event {event_id} of the same key to {subscriber}"));
    } else if was_behind {
        delivery.error = Some("no earlier event of its key holds it back any more".to_owned());
        delivery.attempts = Some(0);
    }
}
