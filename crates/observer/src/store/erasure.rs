//! Searches the stored events for `meshctl erase`. The observer may hold flows that the stream has dropped.

use anyhow::Context;
use capture::erasure::{Record, Search};
use futures_util::TryStreamExt;
use uuid::Uuid;

use super::Store;

const PAGE_EVENTS: i64 = 5_000;

const ALL: &str = "select e.flow_id, e.stream_sequence, e.event_id, m.header_flow, e.headers, e.body
    from observer.event e left join observer.moved_event m using (flow_id, stream_sequence)
    where (e.flow_id, e.stream_sequence) > ($1, $2) order by e.flow_id, e.stream_sequence limit $3";
const OF_FLOWS: &str = "select flow_id, stream_sequence, event_id, header_flow, ''::bytea, ''::bytea from (
        (select flow_id, stream_sequence, event_id, null::uuid as header_flow from observer.event
         where flow_id = any ($4) and (flow_id, stream_sequence) > ($1, $2) order by flow_id, stream_sequence limit $3)
        union all
        select flow_id, stream_sequence, event_id, header_flow from observer.moved_event
        where header_flow = any ($4) and flow_id <> all ($4) and (flow_id, stream_sequence) > ($1, $2)
    ) found order by flow_id, stream_sequence limit $3";

/// The columns of both queries, in their order.
type Stored = (Uuid, i64, Uuid, Option<Uuid>, Vec<u8>, Vec<u8>);

impl Store {
    /// Searches one page, and returns the cursor of the next.
    pub(crate) async fn search_page(&self, search: &mut Search<'_>) -> anyhow::Result<Option<String>> {
        let request = search.request;
        let cursor = request.cursor.as_deref().map(serde_json::from_str).transpose();
        let mut last: (Uuid, i64) = cursor.context("the request cannot be read")?.unwrap_or_default();
        let (after_flow, after_sequence) = last;
        let page = |sql| sqlx::query_as::<_, Stored>(sql).bind(after_flow).bind(after_sequence).bind(PAGE_EVENTS);
        let finds_flows = request.query.value.is_some() && request.order.is_none();
        let select = if finds_flows { page(ALL) } else { page(OF_FLOWS).bind(Vec::from_iter(&request.query.flows)) };
        let mut rows = select.fetch(&self.pool);
        let mut read = 0;
        while let Some((flow, sequence, event, header_flow, headers, body)) = rows.try_next().await? {
            let headers = String::from_utf8_lossy(&headers);
            let values = headers.split('\n').filter_map(|line| Some(line.split_once(": ")?.1.as_bytes()));
            let text = Vec::from_iter(values.chain([body.as_slice()])).join(&0);
            // The other stores know an event by the flow of its header.
            let known_as = header_flow.filter(|_| !request.query.flows.contains(&flow)).unwrap_or(flow);
            search.selects("event", &Record { flow: Some(known_as), about: vec![event], is_open: false, text: &text });
            last = (flow, sequence);
            read += 1;
        }
        Ok((read == PAGE_EVENTS).then(|| serde_json::to_string(&last)).transpose()?)
    }
}
