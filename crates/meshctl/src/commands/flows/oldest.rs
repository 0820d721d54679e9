//! Counts the flows of a group in `flows stuck`, and names the oldest, in whatever order they come.

use envelope::Timestamp;
use flows::Timeline;
use serde::Serialize;
use uuid::Uuid;

/// The maximum number of flows that a group names.
const NAMED: usize = 100;

/// A flow in a group.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) flow_id: Uuid,
    pub(super) key: String,
    pub(super) started_at: Timestamp,
}

impl From<&Timeline> for Member {
    fn from(flow: &Timeline) -> Self {
        Self { flow_id: flow.flow_id, key: flow.name(), started_at: flow.started_at }
    }
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Oldest {
    /// The number of all flows.
    pub(super) count: usize,
    /// The ids of the oldest hundred.
    pub(super) flow_ids: Vec<Uuid>,
    /// The keys that started those flows.
    pub(super) keys: Vec<String>,
    #[serde(skip)]
    starts: Vec<Timestamp>,
}

impl Oldest {
    pub(super) fn add(&mut self, flow: &Member) {
        self.count += 1;
        let position = self.starts.partition_point(|start| *start <= flow.started_at);
        self.flow_ids.insert(position, flow.flow_id);
        self.keys.insert(position, flow.key.clone());
        self.starts.insert(position, flow.started_at);
        self.flow_ids.truncate(NAMED);
        self.keys.truncate(NAMED);
        self.starts.truncate(NAMED);
    }
}
