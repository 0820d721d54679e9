//! Records rows as a handler found and left them, in the handler's own transaction.

use sqlx::PgExecutor;
use uuid::Uuid;

use super::Tx;
use crate::base::recorded_tables::RecordedTables;

/// The rows that an event or a request selected before its handler ran. Only SQL reads this text.
#[derive(Debug)]
pub(crate) struct FoundRows(String);

impl FoundRows {
    /// Reads the rows that the JSON `input` selects. None if they cannot be selected.
    pub(crate) async fn read(
        db: impl PgExecutor<'_>,
        tables: &RecordedTables,
        input: &str,
    ) -> sqlx::Result<Option<Self>> {
        let find = sqlx::query_scalar!("select mesh.find_rows($1, $2)::json #>> '{}' as finding", tables.json, input);
        Ok(find.fetch_one(db).await?.map(Self))
    }

    /// `published` is the JSON list of the handler's events, or None outside its transaction.
    pub(crate) async fn store(
        &self,
        db: impl PgExecutor<'_>,
        event_id: Uuid,
        handler: &str,
        published: Option<&str>,
    ) -> sqlx::Result<()> {
        let store = sqlx::query!(
            "select from mesh.store_rows($1, $2, $3::text::jsonb, $4)",
            event_id,
            handler,
            self.0,
            published
        );
        store.execute(db).await.map(drop)
    }
}

impl Tx {
    /// Reads the recorded rows that a handler is about to find for its event or request.
    pub(crate) async fn find_rows(&mut self, input: &str) -> sqlx::Result<Option<FoundRows>> {
        if !self.context.recorded_tables.get().is_some_and(|tables| tables.may_be_selected_by(input)) {
            return Ok(None);
        }
        self.send_deferred().await?;
        let Some(tables) = self.context.recorded_tables.get() else { return Ok(None) };
        // This read leaves nothing to roll back, so only its failure keeps a handler from leaving a shared transaction.
        FoundRows::read(&mut *self.inner, tables, input).await.inspect_err(|_| self.count_use())
    }

    /// Stores the rows that the handler has found, and what it has made of them.
    pub(crate) async fn record_rows(
        &mut self,
        event_id: Uuid,
        handler: &str,
        mut found: Option<FoundRows>,
    ) -> sqlx::Result<()> {
        let Some(tables) = self.context.recorded_tables.get() else { return Ok(()) };
        let bodies = self.staged[self.staged_before..].iter().map(|event| String::from_utf8_lossy(&event.payload));
        let published = format!("[{}]", bodies.collect::<Vec<_>>().join(","));
        if found.is_none() && tables.may_be_selected_by(&published) {
            // The handler has found nothing, and may have inserted a row whose key is only in its events.
            found = FoundRows::read(&mut *self.inner, tables, "null").await.inspect_err(|_| self.count_use())?;
        }
        let Some(found) = found else { return Ok(()) };
        found.store(self.connection().await?, event_id, handler, Some(&published)).await
    }
}
