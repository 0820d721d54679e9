//! Subscribers that each break one guarantee, in a way that a test of their effect alone would miss.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use sagamesh::{BatchSubscriber, Failure, Handled, OrReject, Received, Subscriber, Tx};
use sqlx::{PgExecutor, PgPool};
use uuid::Uuid;

use crate::probe::{Answered, Opened};

/// The handler's bug.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// The effect contains a random id.
    DrawnId,
    /// The effect depends on state in the process's memory.
    Memory(Arc<AtomicI64>),
    /// The effect is written on a separate connection.
    OwnConnection(PgPool),
    /// The effect is committed before the event.
    EarlyCommit,
    /// A failed statement is ignored.
    SwallowedError,
    /// Every error is turned into a rejection.
    RejectedError,
    /// It fails under the lock timeout of a shared transaction.
    OnlyAlone,
    /// Nothing is done.
    Idle,
}

/// Reacts to [`Opened`], wrongly.
#[derive(Debug, Clone)]
pub(crate) struct Broken(pub(crate) Fault);

async fn insert(db: impl PgExecutor<'_>, event_id: Uuid, key: Uuid, n: i64) -> sqlx::Result<()> {
    sqlx::query("insert into effect (event_id, key, n) values ($1, $2, $3)")
        .bind(event_id)
        .bind(key)
        .bind(n)
        .execute(db)
        .await?;
    Ok(())
}

impl Subscriber for Broken {
    type Event = Opened;
    const NAME: &'static str = "broken";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let Opened { id, n } = received.event;
        let event_id = received.metadata.id;
        let count = i64::from(n);
        match &self.0 {
            #[expect(clippy::disallowed_methods, reason = "the mistake that is to be caught")]
            Fault::DrawnId => insert(&mut *tx, event_id, Uuid::now_v7(), count).await?,
            Fault::Memory(handled) => insert(&mut *tx, event_id, id, handled.fetch_add(1, Ordering::Relaxed)).await?,
            Fault::OwnConnection(pool) => {
                let mut own = pool.acquire().await?;
                sqlx::query("delete from effect where event_id = $1").bind(event_id).execute(&mut *own).await?;
                insert(&mut *own, event_id, id, count).await?;
            }
            Fault::EarlyCommit => {
                insert(&mut *tx, event_id, id, count).await?;
                sqlx::raw_sql("commit; begin").execute(&mut *tx).await?;
            }
            Fault::SwallowedError => {
                let _ = insert(&mut *tx, event_id, id, count).await;
            }
            Fault::RejectedError => insert(&mut *tx, event_id, id, count).await.or_reject()?,
            Fault::OnlyAlone => {
                sqlx::query("select 1 / (current_setting($1) <> '100ms')::integer")
                    .bind("lock_timeout")
                    .execute(&mut *tx)
                    .await?;
                insert(&mut *tx, event_id, id, count).await?;
            }
            Fault::Idle => return Ok(Handled::NoEffect("idle")),
        }
        tx.publish(&Answered { id, n })?;
        Ok(Handled::Effect)
    }
}

/// Counts and answers a batch of events, with ids derived from each event or, wrongly, from the first.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CountOpened {
    pub(crate) derives: bool,
}

impl BatchSubscriber for CountOpened {
    type Event = Opened;
    const NAME: &'static str = "count-opened";

    async fn handle(&self, tx: &mut Tx, batch: &[Received<Opened>]) -> Result<Vec<Handled>, Failure> {
        let causes = batch.iter().map(|received| if self.derives { received } else { &batch[0] });
        let ids: Vec<Uuid> = causes.map(|cause| tx.derive_id_for(&cause.metadata, "count")).collect();
        let keys: Vec<Uuid> = batch.iter().map(|received| received.event.id).collect();
        sqlx::query("insert into effect (event_id, key, n) select *, 1 from unnest($1::uuid[], $2::uuid[])")
            .bind(&ids)
            .bind(&keys)
            .execute(&mut *tx)
            .await?;
        for received in batch {
            tx.publish_for(&received.metadata, &Answered { id: received.event.id, n: received.event.n })?;
        }
        Ok(vec![Handled::Effect; batch.len()])
    }
}

/// Defines a subscriber that conforms except for its name or its declaration.
macro_rules! named {
    ($type:ident, $name:literal) => {
        #[derive(Debug)]
        pub(crate) struct $type;

        impl Subscriber for $type {
            type Event = Opened;
            const NAME: &'static str = $name;

            async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
                let Opened { id, n } = received.event;
                insert(&mut *tx, received.metadata.id, id, i64::from(n)).await?;
                tx.publish(&Answered { id, n })?;
                Ok(Handled::Effect)
            }
        }
    };
}

named!(Silent, "silent");
named!(Unfiltered, "unfiltered");
named!(Undeclared, "undeclared");
named!(BrokenName, "Broken_Name");
