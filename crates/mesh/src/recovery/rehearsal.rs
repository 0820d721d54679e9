//! Runs a saga's pure step on a supposed state, in a transaction that is rolled back.

use std::sync::Arc;

use capture::StoredEvent;
use ordering::recovery::Rehearsed;

use super::sent;
use crate::base::context::ServiceContext;
use crate::delivery::{ErasedSubscriber, Incoming, Prepared, Runs};
use crate::handler::failure::Failure;
use crate::handler::saga::table::{self, Row};
use crate::handler::tx::{Database, Tx};

pub(super) struct Rehearsal {
    pub(super) subscriber: Arc<dyn ErasedSubscriber>,
    pub(super) incoming: Arc<Incoming>,
    pub(super) saga: &'static str,
    /// The state that the step finds.
    pub(super) found: Row,
    /// The events that the stream has of the step.
    pub(super) events: Vec<StoredEvent>,
}

/// The row of a saga that has its default state.
pub(super) fn blank(key: String) -> Row {
    Row { key, state: None, version: 1, steps: 0 }
}

impl Rehearsal {
    pub(super) async fn run(self, database: Database, context: Arc<ServiceContext>) -> Result<Rehearsed<Row>, Failure> {
        let cause = self.incoming.metadata().map_err(Clone::clone)?;
        let mut handler = Arc::clone(&self.subscriber).prepare(&self.incoming, 2)?;
        let _turn = match handler.runs() {
            Runs::AfterStep(step) => {
                step.suppose_state(&self.found);
                step.ask(database.pool(), context.name).await
            }
            _ => None,
        };
        let mut tx = Tx::begin_reaction(&database, &context, self.subscriber.name(), cause).await?;
        let rehearsed = self.step(&mut tx, handler).await;
        tx.rollback().await?;
        rehearsed
    }

    async fn step(&self, tx: &mut Tx, handler: Box<dyn Prepared>) -> Result<Rehearsed<Row>, Failure> {
        let Row { key, state, version, steps } = &self.found;
        let suppose = sqlx::query!(
            r#"
            insert into mesh.saga_state (saga, key, state, version, steps) values ($1, $2, $3::text::json, $4, $5)
            on conflict (saga, key) do update set state = excluded.state, version = excluded.version, steps = excluded.steps
            "#,
            self.saga,
            key,
            state.as_deref(),
            version,
            steps,
        );
        suppose.execute(&mut **tx).await?;
        tx.repeat.original_time = self.events.first().map(|event| event.metadata().time);
        handler.run(tx).await?;
        let left = table::read(&mut **tx, self.saga, key).await?.unwrap_or_else(|| blank(key.clone()));
        let published: Vec<_> = self.events.iter().map(sent::published).collect();
        let repeats = tx.take_published(&published).is_ok();
        let differences = if repeats { tx.staged_count() } else { tx.count_differences(&published) };
        Ok(Rehearsed { left, repeats, differences })
    }
}
