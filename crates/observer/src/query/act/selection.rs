//! The flows that an act is for: one by its name, or all that match the filter of a list.

use std::collections::HashMap;

use flows::operator::Target;
use uuid::Uuid;

use crate::error::Error;
use crate::query::filter::FlowFilter;
use crate::query::list::not_found;
use crate::state::Observer;
use crate::store::{FlowRecord, Row};

/// The most flows in one operation. Their previews are held in memory.
const FLOWS_MAX: usize = 1_000;

impl Observer {
    /// The selected flows, newest first. There is at least one.
    pub(super) async fn select(&self, flow: Option<&str>, filter: Option<&str>) -> Result<Vec<Target>, Error> {
        let records = match (flow, filter) {
            (Some(name), None) => {
                vec![self.store.flows(&[self.flow_named(name).await?]).await?.pop().ok_or_else(|| not_found(name))?]
            }
            (None, Some(query)) => self.all_matching(query).await?,
            _ => return Err(Error::invalid("flow", "give either `flow` or `filter`")),
        };
        let ids: Vec<Uuid> = records.iter().map(|record| record.flow_id).collect();
        let mut targets = HashMap::new();
        let read = |id, rows: Vec<Row>| {
            targets.insert(id, Target::of_events(id, &Vec::from_iter(rows.iter().filter_map(Row::metadata))));
        };
        self.store.first_messages(&ids, read).await?;
        let target = |record: FlowRecord| {
            let mut target = targets.remove(&record.flow_id).unwrap_or_else(|| Target::of_events(record.flow_id, &[]));
            target.kind = record.category.kind;
            target
        };
        Ok(records.into_iter().map(target).collect())
    }

    async fn all_matching(&self, query: &str) -> Result<Vec<FlowRecord>, Error> {
        let filter = FlowFilter::parse(query)?.without_paging();
        if filter == FlowFilter::default() {
            return Err(Error::invalid("filter", "it would select every flow: set a state, a kind or another filter"));
        }
        let flows = self.listing(&filter).await?.page(FLOWS_MAX + 1).await?;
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
