//! The flows that one flow is linked to, and the events about its key in other flows.

use std::collections::{BTreeSet, HashMap, HashSet};

use flows::links::Link;
use uuid::Uuid;

use super::list::row;
use super::mask::Mask;
use crate::clock;
use crate::state::{Model, Observer};
use crate::store::{FlowRecord, Row};
use crate::view::{EventElsewhere, LinkedFlow, Related, Time};

const STARTED_SHOWN: u32 = 20;
const ELSEWHERE_SHOWN: u32 = 100;

/// The stored form of [`Related`], before it is masked.
#[derive(Debug)]
pub(super) struct Relations {
    starters: Vec<Link>,
    started: Vec<Link>,
    started_count: u64,
    /// The latest first.
    elsewhere: Vec<Row>,
    elsewhere_cursor: Option<u64>,
    records: HashMap<Uuid, FlowRecord>,
}

impl Observer {
    /// `before` is the stream sequence at which the events of other flows end.
    pub(super) async fn relations(&self, flow_id: Uuid, key: &str, before: Option<u64>) -> sqlx::Result<Relations> {
        let starters = self.store.starters(&[flow_id]).await?.starters(flow_id).to_vec();
        let (started, started_count) = self.store.started(flow_id, STARTED_SHOWN).await?;
        let mut elsewhere = self.store.elsewhere(key, before.unwrap_or(u64::MAX), ELSEWHERE_SHOWN + 1).await?;
        let has_earlier = elsewhere.len() > ELSEWHERE_SHOWN as usize;
        elsewhere.truncate(ELSEWHERE_SHOWN as usize);
        let elsewhere_cursor = elsewhere.last().filter(|_| has_earlier).map(|row| row.stream_sequence);
        let mut relations =
            Relations { starters, started, started_count, elsewhere, elsewhere_cursor, records: HashMap::new() };
        let records = self.store.flows(&Vec::from_iter(relations.flows())).await?;
        relations.records = records.into_iter().map(|record| (record.flow_id, record)).collect();
        Ok(relations)
    }
}

impl Relations {
    /// The other flows, whose personal values the mask has to know.
    pub(super) fn flows(&self) -> BTreeSet<Uuid> {
        let starters = self.starters.iter().map(|link| link.started_by);
        let started = self.started.iter().map(|link| link.flow_id);
        starters.chain(started).chain(self.elsewhere.iter().map(|row| row.flow_id)).collect()
    }

    pub(super) fn shown(&self, mask: &Mask, model: &Model) -> Related {
        let now = clock::now();
        let linked = |flow_id: Uuid, link: &Link| LinkedFlow {
            flow_id,
            event: link.event.clone(),
            flow: self.records.get(&flow_id).map(|record| row(record.clone(), mask, now)),
        };
        Related {
            started_by: self.starters.iter().map(|link| linked(link.started_by, link)).collect(),
            started: self.started.iter().map(|link| linked(link.flow_id, link)).collect(),
            started_count: self.started_count,
            elsewhere: self.events_elsewhere(mask, model),
            elsewhere_cursor: self.elsewhere_cursor.map(|sequence| sequence.to_string()),
        }
    }

    /// Each event once, without its copies and further versions.
    fn events_elsewhere(&self, mask: &Mask, model: &Model) -> Vec<EventElsewhere> {
        let mut seen = HashSet::new();
        let mut events = Vec::new();
        for row in self.elsewhere.iter().rev() {
            let Some(event) = row.event().filter(|event| seen.insert(event.metadata.occurrence())) else { continue };
            let record = self.records.get(&row.flow_id);
            events.push(EventElsewhere {
                id: event.metadata.id,
                event: event.qualified_name(),
                service: event.service().to_owned(),
                time: Time(event.metadata.time),
                summary: mask.summary(&row.body, &event.metadata.key, &model.declarations.personal_fields),
                flow_id: row.flow_id,
                flow_key: record.map_or_else(|| row.flow_id.to_string(), |record| mask.text(&record.key)),
                flow_kind: record.and_then(|record| record.category.kind.clone()),
            });
        }
        events
    }
}
