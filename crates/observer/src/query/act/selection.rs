//! The flows that an act is for: one by its name, or all that match the filter of a list.

use std::collections::{BTreeSet, HashMap};

use envelope::{FlowContext, Metadata, ids};
use uuid::Uuid;

use crate::error::Error;
use crate::query::filter::FlowFilter;
use crate::query::list::not_found;
use crate::state::Observer;
use crate::store::{FlowRecord, Row};

/// The most flows in one operation. Their previews are held in memory.
const FLOWS_MAX: usize = 1_000;

/// A selected flow.
#[derive(Debug, Default)]
pub(super) struct Target {
    pub(super) flow_id: Uuid,
    pub(super) kind: Option<String>,
    /// The key that it started from, if it has an event about that.
    pub(super) key: Option<String>,
    /// The keys of its first events.
    pub(super) keys: BTreeSet<String>,
    /// By key, the occurrence ids and types of those events.
    pub(super) events: HashMap<String, Vec<(Uuid, String)>>,
    /// Its first event that has a context.
    pub(super) with_context: Option<Metadata>,
}

impl Target {
    fn new(flow_id: Uuid, rows: &[Row]) -> Self {
        let events: Vec<Metadata> = rows.iter().filter_map(Row::metadata).collect();
        let mut by_key: HashMap<_, Vec<_>> = HashMap::new();
        for event in &events {
            by_key.entry(event.key.clone()).or_default().push((event.occurrence(), event.event_type.to_string()));
        }
        Self {
            flow_id,
            events: by_key,
            kind: None,
            key: events.iter().map(|event| &event.key).find(|key| ids::flow(key) == flow_id).cloned(),
            keys: events.iter().map(|event| event.key.clone()).collect(),
            with_context: events.into_iter().find(|event| FlowContext::of(event) != FlowContext::new()),
        }
    }

    pub(super) fn events_about(&self, key: &str) -> &[(Uuid, String)] {
        self.events.get(key).map_or(&[], Vec::as_slice)
    }

    /// Its key, or else its id.
    pub(super) fn name(&self) -> String {
        self.key.clone().unwrap_or_else(|| self.flow_id.to_string())
    }
}

impl Observer {
    /// The selected flows, newest first. There is at least one.
    pub(super) async fn select(&self, flow: Option<&str>, filter: Option<&str>) -> Result<Vec<Target>, Error> {
        let records = match (flow, filter) {
            (Some(name), None) => {
                vec![self.store.flows(&[ids::flow(name.trim())]).await?.pop().ok_or_else(|| not_found(name))?]
            }
            (None, Some(query)) => self.all_matching(query).await?,
            _ => return Err(Error::invalid("flow", "give either `flow` or `filter`")),
        };
        let ids: Vec<Uuid> = records.iter().map(|record| record.flow_id).collect();
        let mut targets = HashMap::new();
        self.store.first_messages(&ids, |id, rows| drop(targets.insert(id, Target::new(id, &rows)))).await?;
        let target = |record: FlowRecord| Target {
            flow_id: record.flow_id,
            kind: record.category.kind,
            ..targets.remove(&record.flow_id).unwrap_or_default()
        };
        Ok(records.into_iter().map(target).collect())
    }

    async fn all_matching(&self, query: &str) -> Result<Vec<FlowRecord>, Error> {
        let filter = FlowFilter::parse(query)?.without_paging();
        if filter == FlowFilter::default() {
            return Err(Error::invalid("filter", "it would select every flow: set a state, a kind or another filter"));
        }
        let (flows, _) = self.matching(&filter, FLOWS_MAX + 1).await?;
        if flows.len() > FLOWS_MAX {
            let problem = format!("more than {FLOWS_MAX} flows match: narrow it, or use `meshctl flows`");
            return Err(Error::invalid("filter", problem));
        }
        if flows.is_empty() {
            return Err(Error::NotFound("no flow matches the filter".to_owned()));
        }
        Ok(flows)
    }
}
