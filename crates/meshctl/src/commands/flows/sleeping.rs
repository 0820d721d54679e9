//! Recognises flows that only wait for a scheduled event, as a subscription does between two renewals.

use std::collections::HashSet;

use ::control::explain::Explained;
use contracts::catalogue::ServiceEntry;
use envelope::Timestamp;
use flows::Timeline;
use serde_json::json;
use uuid::Uuid;

use crate::client::broker::Broker;
use crate::client::control;

/// A reply lists at most 1,000 scheduled events, which leaves ten for each flow.
const FLOWS_PER_REQUEST: usize = 100;

/// An event that is overdue by less than this is about to be published.
const GRACE_MS: i64 = 5_000;

/// Removes the open flows that have no open step, and an event that is scheduled and not overdue.
pub(super) async fn remove(broker: &Broker, flows: &mut Vec<Timeline>, services: &[ServiceEntry], now: Timestamp) {
    let mut sleeping = HashSet::new();
    for entry in services {
        let is_idle = |flow: &&Timeline| flow.state.is_open() && flow.expected.is_empty();
        let idle = flows.iter().filter(is_idle).filter(|flow| flow.may_have_scheduled(entry));
        for keys in idle.map(|flow| flow.flow_id).collect::<Vec<Uuid>>().chunks(FLOWS_PER_REQUEST) {
            let answer = control::ask_for(broker, &entry.service, "explain", &json!({ "keys": keys })).await;
            let Ok(Explained { scheduled, .. }) = answer else { break };
            let on_time = scheduled.iter().filter(|event| event.due_at.unix_millis() + GRACE_MS > now.unix_millis());
            sleeping.extend(on_time.map(|event| event.flow_id));
        }
    }
    flows.retain(|flow| !sleeping.contains(&flow.flow_id));
}
