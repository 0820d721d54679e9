//! Confirms that the flows which seem stalled are, for `meshctl flows` and the observer.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use envelope::Timestamp;
use uuid::Uuid;

use super::{Survey, Verdict, Waits};
use crate::heartbeat::Heartbeat;
use crate::links::Links;
use crate::settlement::LastDeliveries;

/// The waits of a survey, before its stalls are confirmed. It is not part of the API.
///
/// After the last reply, a tool reads the stream on to see which of the stalled [flows](Self::flows) have moved, and
/// looks up the flows that they have [started](Self::started). With both, it [confirms](Self::confirm) the stalls.
#[derive(Debug)]
pub struct Stalls<'a> {
    links: &'a Links,
    all: Vec<(Uuid, Waits)>,
}

impl<'a> Stalls<'a> {
    /// Judges the flows of a survey that has all its replies.
    pub fn of(survey: &Survey<'a>, now: Timestamp) -> Self {
        let flows = survey.timelines.iter().map(|timeline| timeline.flow_id);
        Self { links: survey.links, all: flows.zip(survey.waits(now)).collect() }
    }

    /// The flows that seem stalled.
    pub fn flows(&self) -> Vec<Uuid> {
        self.all.iter().filter(|(_, waits)| waits.verdict == Verdict::Stalled).map(|(flow_id, _)| *flow_id).collect()
    }

    /// The flows that those have started.
    pub fn started(&self) -> Vec<Uuid> {
        let links = self.flows().into_iter().flat_map(|flow_id| self.links.started(flow_id));
        Vec::from_iter(links.map(|link| link.flow_id).collect::<BTreeSet<_>>())
    }

    /// The waits of each flow, in the order of the timelines.
    ///
    /// A flow is not stalled if it has `moved` since its timeline was read. Nor is it while a flow that it has `started`
    /// has an unsettled delivery, because that delivery may answer it even after the started flow has finished.
    pub fn confirm(
        self,
        moved: &HashSet<Uuid>,
        started: &[(Uuid, LastDeliveries<'_>)],
        heartbeats: &BTreeMap<String, Vec<Heartbeat>>,
    ) -> Vec<Waits> {
        let unsettled = started.iter().filter(|(_, deliveries)| !deliveries.are_settled(heartbeats));
        let links = unsettled.flat_map(|(flow_id, _)| self.links.starters(*flow_id));
        let starters: HashSet<Uuid> = links.map(|link| link.started_by).collect();
        let confirmed = |(flow_id, mut waits): (Uuid, Waits)| {
            if moved.contains(&flow_id) {
                waits.moved_on();
            } else if starters.contains(&flow_id) {
                waits.withdraw_stall("a flow that it has started may still answer it");
            }
            waits
        };
        self.all.into_iter().map(confirmed).collect()
    }
}
