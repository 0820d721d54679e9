//! Snapshots a service's state: every row of its tables, and every event in its outbox.

use std::collections::BTreeMap;
use std::fmt::Write;

use envelope::headers;
use sqlx::{AssertSqlSafe, PgPool};
use uuid::Uuid;

/// Most lines of a difference that are shown.
const SHOWN_MAX: usize = 8;

/// The rows of one moment, as text, in an order that means nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Snapshot {
    exact: Vec<String>,
    /// The rows without values that the database generates: times, and numbers from sequences.
    stable: Vec<String>,
    /// The id and type of each event in the outbox.
    published: Vec<(Uuid, String)>,
}

impl Snapshot {
    pub(super) async fn take(pool: &PgPool) -> sqlx::Result<Self> {
        let mut snapshot = Self { exact: Vec::new(), stable: Vec::new(), published: Vec::new() };
        snapshot.take_tables(pool).await?;
        snapshot.take_sagas(pool).await?;
        snapshot.take_outbox(pool).await?;
        snapshot.exact.sort_unstable();
        snapshot.stable.sort_unstable();
        Ok(snapshot)
    }

    async fn take_tables(&mut self, pool: &PgPool) -> sqlx::Result<()> {
        let tables = sqlx::query!(
            r#"
            select format('%I.%I', n.nspname, c.relname) as "name!",
                   array(select a.attname::text
                         from pg_attribute a
                         left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
                         where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
                           and (a.attidentity <> '' or pg_get_expr(d.adbin, d.adrelid) like 'nextval(%'
                                or a.atttypid in ('timestamptz'::regtype, 'timestamp'::regtype, 'date'::regtype,
                                                  'time'::regtype, 'timetz'::regtype))) as "drawn!"
            from pg_class c
            join pg_namespace n on n.oid = c.relnamespace
            where c.relkind in ('r', 'p') and not c.relispartition and c.relname <> '_sqlx_migrations'
              and n.nspname not in ('mesh', 'information_schema') and n.nspname not like 'pg\_%'
            "#,
        )
        .fetch_all(pool)
        .await?;
        for table in tables {
            // The name is quoted by the database itself.
            let sql = format!("select to_jsonb(t)::text, (to_jsonb(t) - $1::text[])::text from {} t", table.name);
            let rows: Vec<(String, String)> =
                sqlx::query_as(AssertSqlSafe(sql)).bind(&table.drawn).fetch_all(pool).await?;
            for (exact, stable) in rows {
                self.exact.push(format!("{} {exact}", table.name));
                self.stable.push(format!("{} {stable}", table.name));
            }
        }
        Ok(())
    }

    async fn take_sagas(&mut self, pool: &PgPool) -> sqlx::Result<()> {
        let select = sqlx::query_scalar!(
            r#"select concat_ws(' ', 'saga', saga, key, state::jsonb) as "state!" from mesh.saga_state"#
        );
        let states = select.fetch_all(pool).await?;
        self.exact.extend_from_slice(&states);
        self.stable.extend(states);
        Ok(())
    }

    async fn take_outbox(&mut self, pool: &PgPool) -> sqlx::Result<()> {
        let events = sqlx::query!(
            r#"
            select event_id, subject, event_type, partition_key, key_version, headers, encode(payload, 'escape') as "body!"
            from mesh.outbox
            "#,
        )
        .fetch_all(pool)
        .await?;
        for event in events {
            let mut list: Vec<(String, String)> = serde_json::from_str(&event.headers).unwrap_or_default();
            // The trace is the run's own.
            list.retain(|(name, _)| name != headers::CE_TRACEPARENT && name != headers::CE_TRACESTATE);
            let key = event.partition_key;
            let version = event.key_version;
            let text = format!("event {key} {version} {} {} {} {list:?}", event.event_id, event.subject, event.body);
            self.exact.push(text.clone());
            self.stable.push(text);
            self.published.push((event.event_id, event.event_type));
        }
        Ok(())
    }

    /// Returns the types of the events that were published since `before`.
    pub(super) fn published_since(&self, before: &Self) -> Vec<String> {
        self.published
            .iter()
            .filter(|event| !before.published.contains(event))
            .map(|(_, event_type)| event_type.clone())
            .collect()
    }

    /// Compares with a later snapshot of the same database.
    pub(super) fn difference(&self, now: &Self) -> Option<String> {
        difference(&self.exact, &now.exact)
    }

    /// Compares with a snapshot of another database, ignoring generated values.
    pub(super) fn stable_difference(&self, other: &Self) -> Option<String> {
        difference(&self.stable, &other.stable)
    }
}

/// Lists the rows that are in one list only: `-` in the first, `+` in the second.
fn difference(first: &[String], second: &[String]) -> Option<String> {
    let mut counts: BTreeMap<&str, isize> = BTreeMap::new();
    for row in first {
        *counts.entry(row).or_default() -= 1;
    }
    for row in second {
        *counts.entry(row).or_default() += 1;
    }
    counts.retain(|_, count| *count != 0);
    if counts.is_empty() {
        return None;
    }
    let mut text = String::new();
    for (row, count) in counts.iter().take(SHOWN_MAX) {
        let sign = if *count < 0 { '-' } else { '+' };
        let _ = write!(text, "\n    {sign} {row}");
    }
    let more = counts.len().saturating_sub(SHOWN_MAX);
    if more > 0 {
        let _ = write!(text, "\n    and {more} more");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::difference;

    #[test]
    fn a_row_that_is_there_twice_is_a_difference() {
        let rows = |rows: &[&str]| rows.iter().map(|row| (*row).to_owned()).collect::<Vec<_>>();
        assert_eq!(difference(&rows(&["a", "b"]), &rows(&["b", "a"])), None);
        assert_eq!(difference(&rows(&["a"]), &rows(&["a", "a"])).as_deref(), Some("\n    + a"));
        assert_eq!(difference(&rows(&["a"]), &rows(&["b"])).as_deref(), Some("\n    - a\n    + b"));
    }
}
