//! Finds and erases personal data in the tables of the schema `mesh`.
//!
//! No index finds a value in any spelling, so the tables are read whole, a few blocks at a time. That needs no key and
//! holds no snapshot for long. A row that an update moves can be missed, so `meshctl erase` searches again at the end.

pub(crate) mod gaps;
mod tables;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use capture::erasure::{Messages, Order, Record, Search};
use envelope::ids;
use futures_util::TryStreamExt;
use sqlx::{AssertSqlSafe, PgPool};
use tokio::time::Instant;
use uuid::Uuid;

use crate::store::erasure::Eraser;
use tables::{Kind, TABLES, Table};

/// The blocks that one statement reads, of each partition.
const BLOCKS: i64 = 32;
/// A page ends after this time, well within the timeout of a request.
const PAGE_TIME: Duration = Duration::from_millis(500);
/// A page also ends when it has found this many events, so that its reply stays small.
const PAGE_EVENTS: usize = 1_000;
/// Identifies one version of a row, so that another row that has taken its position is not erased.
const ROW_VERSION: &str = "concat(t.tableoid, t.ctid, t.xmin)";
const IN_BLOCKS: &str = "t.ctid >= $1::text::tid and t.ctid < $2::text::tid";

/// The tables of one service.
#[derive(Debug)]
pub(crate) struct SqlEraser(pub(crate) PgPool);

impl Eraser for SqlEraser {
    async fn record(&self, order: &Order, events: &BTreeSet<Uuid>, messages: &Messages) -> anyhow::Result<()> {
        let (sequences, types): (Vec<i64>, Vec<String>) =
            messages.types.iter().map(|(at, it)| (at.cast_signed(), it.clone())).unzip();
        let insert = sqlx::query!(
            "with events as (insert into mesh.erased_event (event_id) select unnest($5::uuid[]) on conflict do nothing),
                  messages as (insert into mesh.erased_message (stream_created, stream_sequence, event_type)
                               select $8::timestamptz, * from unnest($9::bigint[], $10::text[]) on conflict do nothing)
             insert into mesh.erasure (erasure_id, requested_by, reason, forced, stream_head)
             values ($1, $2, $3, $4, int8range($6, greatest($6, $7::bigint))) on conflict do nothing", order.id, order.who, order.reason, order.force, &Vec::from_iter(events.iter().copied()), order.head.start.cast_signed(), order.head.end.cast_signed(), messages.stream_created.as_offset(), &sequences, &types,
        );
        insert.execute(&self.0).await?;
        Ok(())
    }

    async fn settle(&self, subscriber: &str, events: &BTreeSet<Uuid>) -> anyhow::Result<()> {
        let insert = sqlx::query!(
            "insert into mesh.inbox (event_id, subscriber, no_effect) select unnest($1::uuid[]), $2, 'erased'
             on conflict do nothing",
            &Vec::from_iter(events.iter().copied()),
            subscriber,
        );
        insert.execute(&self.0).await?;
        Ok(())
    }

    async fn page(&self, search: &mut Search<'_>) -> anyhow::Result<Option<String>> {
        let cursor = search.request.cursor.as_deref().unwrap_or("[0,0]");
        let (first, mut block): (usize, i64) = serde_json::from_str(cursor).context("the request cannot be read")?;
        let began = Instant::now();
        for (index, table) in TABLES.iter().enumerate().skip(first) {
            let end = self.blocks_of(table).await?;
            while block < end {
                self.visit(table, block, search).await.with_context(|| format!("mesh.{}", table.name))?;
                block += BLOCKS;
                if began.elapsed() > PAGE_TIME || search.found.events.len() > PAGE_EVENTS {
                    return Ok(Some(serde_json::to_string(&(index, block))?));
                }
            }
            block = 0;
        }
        // The tables that still have statistics of a column for which none are gathered any more.
        let select = sqlx::query_scalar!(
            r#"
            select distinct s.tablename::text as "name!" from pg_stats s
            join pg_attribute a on (a.attrelid, a.attname) = (to_regclass(format('%I.%I', s.schemaname, s.tablename)), s.attname)
            where s.schemaname = 'mesh' and a.attstattarget = 0
            "#
        );
        let tables = select.fetch_all(&self.0).await?;
        let remedy = |table| format!("pg_stats of {table}: as the owner, run `call mesh.clear_statistics()`");
        search.sightings.beyond_reach.extend(tables.iter().map(remedy));
        Ok(None)
    }
}

impl SqlEraser {
    /// The length of a table, or of its longest partition.
    async fn blocks_of(&self, table: &Table) -> sqlx::Result<i64> {
        let select = sqlx::query_scalar!(
            r#"
            select greatest(pg_relation_size($1::text::regclass), max(pg_relation_size(relid)))
                   / current_setting('block_size')::bigint as "blocks!"
            from pg_partition_tree($1::text::regclass)
            "#,
            format!("mesh.{}", table.name),
        );
        select.fetch_one(&self.0).await
    }

    /// Searches the blocks from `block` on, and erases the selected rows if the request has an order.
    async fn visit(&self, table: &Table, block: i64, search: &mut Search<'_>) -> sqlx::Result<()> {
        let Table { name, texts, bytes, kind, flow, about, state, is_open, filter, blank, leads_to } = table;
        let store = leads_to.map_or(*name, |(other, _)| other);
        let [from, until] = [block, block + BLOCKS].map(|block| format!("({block},0)"));
        let select = format!(
            "select {ROW_VERSION}, ({flow})::text, ({about})::text, concat({state}), {is_open},
                    convert_to(concat_ws(chr(1), {texts}, ''), 'UTF8') || coalesce({bytes}, ''::bytea)
             from mesh.{name} t where {IN_BLOCKS} and {filter}"
        );
        let select =
            sqlx::query_as::<_, (String, Option<String>, Option<String>, String, bool, Vec<u8>)>(AssertSqlSafe(select));
        let mut rows = select.bind(&from).bind(&until).fetch(&self.0);
        let mut selected = Vec::new();
        while let Some((version, flow, about, state, is_open, text)) = rows.try_next().await? {
            let flow = flow.as_deref().map(ids::flow);
            let about = Vec::from_iter(about.as_deref().map(ids::flow));
            let record = Record { flow, about, is_open, text: &text };
            let is_selected = match kind {
                Kind::Readable => search.selects(store, &record),
                Kind::EncryptedReply => search.selects_encrypted(&record),
                Kind::SagaState => search.selects_state(store, &state, flow, Record { flow: None, ..record }),
                Kind::LastStep => search.selects_last_step(store, &state, &record),
            };
            if is_selected {
                selected.push(version);
            }
        }
        drop(rows);
        if search.request.order.is_some() && !selected.is_empty() {
            let action = match (blank, leads_to) {
                (Some(set), _) => format!("update mesh.{name} t set {set} where"),
                (None, Some((other, condition))) => {
                    format!("delete from mesh.{other} e using mesh.{name} t where {condition} and")
                }
                (None, None) => format!("delete from mesh.{name} t where"),
            };
            let erase = format!("{action} {IN_BLOCKS} and {ROW_VERSION} = any ($3)");
            sqlx::query(AssertSqlSafe(erase)).bind(&from).bind(&until).bind(selected).execute(&self.0).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
