//! Corrects a saga's state. The new state is checked first, because no transaction may span a request to a program.

use anyhow::Context;
use protocol::act::{Edit, Timer};
use sqlx::PgConnection;

use super::edit;
use crate::handler::failure::{Failure, OrReject};
use crate::handler::saga::check::Checked;
use crate::handler::saga::outline::SagaOutline;
use crate::handler::saga::table::{self, Changes, Row};
use crate::outbox::schedule::changes::spellings;
use crate::outbox::schedule::timers;

/// A state, and the one that is to replace it.
pub(crate) struct Correction {
    pub(crate) saga: SagaOutline,
    pub(crate) before: Row,
    pub(crate) after: Checked,
}

/// The outcome of [`Correction::store`].
pub(crate) struct Stored {
    /// The row as it was under the lock. Steps that changed nothing may have run since it was read.
    pub(crate) found: Row,
    pub(crate) had_ended: bool,
    /// The events that the saga's end has cancelled.
    pub(crate) cancelled: Vec<Timer>,
}

impl Correction {
    /// Edits a stored state. Edits that do not fit it, or its type, are a rejection.
    pub(crate) async fn new(saga: &SagaOutline, before: Row, edits: &[Edit]) -> Result<Self, Failure> {
        let json = before.state.as_deref().context("the saga has no state for this key").or_reject()?;
        let edited = edit::apply(json, edits).or_reject()?;
        // A correction is how an operator restores a state whose personal fields have expired.
        let after = saga.state_type.check(&edited, before.version.abs()).await?;
        Ok(Self { saga: saga.clone(), before, after })
    }

    /// The row that the correction makes of `found`.
    ///
    /// A correction counts as a step, but has no row in `mesh.saga_step`. So a capture can tell that
    /// something came between two steps, and keep the state that the second one found.
    pub(crate) fn row_after(&self, found: &Row) -> Row {
        let Checked { json, version, .. } = &self.after;
        Row { key: found.key.clone(), state: Some(json.clone()), version: (*version).into(), steps: found.steps + 1 }
    }

    /// Stores the new state, and ends or reopens the saga as a step would. `None` if the state is no longer the one
    /// that was edited; the transaction must then be rolled back.
    pub(crate) async fn store(&self, db: &mut PgConnection) -> sqlx::Result<Option<Stored>> {
        let saga = self.saga.name;
        table::lock(db, saga, std::slice::from_ref(&self.before.key)).await?;
        let Some((found, had_ended)) = table::read_with_end(&mut *db, saga, &self.before.key).await? else {
            return Ok(None);
        };
        if found.state != self.before.state || found.version != self.before.version {
            return Ok(None);
        }
        let mut cancelled = Vec::new();
        if self.after.has_ended && !had_ended {
            let steps = self.saga.subscribers();
            let keys = Vec::from_iter(spellings(&found.key));
            cancelled = timers::of_subscribers(db, &steps, &keys).await?;
            table::cancel_scheduled(db, &steps, &keys, &[]).await?;
        }
        let row = self.row_after(&found);
        let changes = Changes {
            saga,
            subscriber: protocol::act::EMITTER,
            keyed_by_field: self.saga.keyed_by_field(),
            rows: vec![(&row, self.after.has_ended)],
            flows: vec![None],
            found: &[],
        };
        table::save(db, &changes).await?;
        Ok(Some(Stored { found, had_ended, cancelled }))
    }
}
