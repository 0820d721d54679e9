//! Scheduled events, which only the services know of until they are published.

use contracts::catalogue::ServiceEntry;
use envelope::Timestamp;
use serde::Deserialize;
use uuid::Uuid;

use crate::evidence::Delivered;
use crate::progress::Expected;
use crate::timeline::{Timeline, TimelineEvent};

/// An event that is scheduled and not yet published, as its service reports it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Scheduled {
    /// Its flow.
    pub flow_id: Uuid,
    /// `<domain>.<event>`.
    pub event: String,
    /// When it is published.
    pub due_at: Timestamp,
    /// The event whose handler scheduled it.
    pub caused_by: Option<Uuid>,
    /// That handler, as `<service>/<name>@<build>`.
    pub emitter: String,
}

impl Scheduled {
    /// Sets the reason `scheduled` on the delivery that scheduled this event, so that its lack of output is not reported as a
    /// bug.
    pub fn explain(&self, deliveries: &mut [Delivered]) {
        let name = self.emitter.split(['/', '@']).nth(1);
        let is_it = |it: &&mut Delivered| Some(it.event_id) == self.caused_by && Some(it.subscriber.as_str()) == name;
        for delivery in deliveries.iter_mut().filter(is_it) {
            delivery.reason.get_or_insert_with(|| "scheduled".to_owned());
        }
    }
}

impl Timeline {
    /// Whether the service may have scheduled an event in this flow: it publishes events, and has taken part.
    pub fn may_have_scheduled(&self, entry: &ServiceEntry) -> bool {
        let took_part = |event: &TimelineEvent| {
            event.service == entry.service
                || entry.reactions.iter().any(|reaction| reaction.on == event.qualified_name())
        };
        !entry.facts.is_empty() && self.facts.iter().any(took_part)
    }

    /// Lists the flow's scheduled events as expected. They do not change its state, which follows from its declaration.
    pub fn expect_scheduled(&mut self, scheduled: impl IntoIterator<Item = Scheduled>, now: Timestamp) {
        for Scheduled { event, due_at, caused_by, .. } in scheduled.into_iter().filter(|it| it.flow_id == self.flow_id)
        {
            let cause = self.facts.iter().find(|known| Some(known.id) == caused_by);
            self.expected.push(Expected {
                owner: event.split('.').next().unwrap_or_default().to_owned(),
                expect: vec![event],
                because_of: cause.map(|cause| cause.qualified_name().to_owned()).into_iter().collect(),
                due_in_ms: due_at.unix_millis() - now.unix_millis(),
            });
        }
        self.expected.sort_by_key(|step| step.due_in_ms);
    }
}
