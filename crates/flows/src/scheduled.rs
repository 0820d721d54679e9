//! Scheduled events, which only the services know of until they are published.

use envelope::Timestamp;
use protocol::explain::Scheduled;
use sagamesh_contracts::catalogue::ServiceEntry;

use crate::event::service_of;
use crate::progress::Expected;
use crate::timeline::{Timeline, TimelineEvent};

impl Timeline {
    /// Whether the service may have scheduled an event in this flow: it publishes events, and has taken part.
    pub fn may_have_scheduled(&self, entry: &ServiceEntry) -> bool {
        let took_part = |event: &TimelineEvent| {
            event.service == entry.service
                || entry.reactions.iter().any(|reaction| reaction.on == event.qualified_name())
        };
        !entry.events.is_empty() && self.events.iter().any(took_part)
    }

    /// Lists the flow's scheduled events as expected. They do not change its state. Nobody owes them, so a text should
    /// show them as [waits](crate::Wait::Scheduled) instead.
    pub fn expect_scheduled(&mut self, scheduled: impl IntoIterator<Item = Scheduled>, now: Timestamp) {
        for Scheduled { event, due_at, caused_by, .. } in scheduled.into_iter().filter(|it| it.flow_id == self.flow_id)
        {
            let cause = self.events.iter().find(|known| Some(known.id) == caused_by);
            self.expected.push(Expected {
                owner: service_of(&event).to_owned(),
                expect: vec![event],
                because_of: cause.map(|cause| cause.qualified_name().to_owned()).into_iter().collect(),
                due_in_ms: due_at.unix_millis() - now.unix_millis(),
            });
        }
        self.expected.sort_by_key(|step| step.due_in_ms);
    }
}
