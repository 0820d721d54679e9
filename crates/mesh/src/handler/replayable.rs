//! Optional hooks for exact replay: exporting the state that handlers read, and redoing requests and timer ticks.

use capture::StoredEvent;
use envelope::json::Json;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sqlx::PgConnection;

use super::tx::Tx;

/// Lets `meshctl capture` save the state that a service's handlers read for a flow, and `meshctl replay` restore it.
///
/// Most services need none: requests are recorded, and a [`Table`](crate::Table) captures rows as they are at the time of the
/// capture. Register it with [`Service::replay`](crate::Service::replay).
///
/// ```
/// use sagamesh::{Replay, StoredEvent};
/// use sqlx::PgConnection;
///
/// /// The handler writes the number of free seats that it saw into the booking's row.
/// struct Seats;
///
/// impl Replay for Seats {
///     type State = i32;
///
///     async fn export(&self, db: &mut PgConnection, flow: &[StoredEvent]) -> anyhow::Result<Option<i32>> {
///         let seen = sqlx::query_scalar("select free_seats_seen from booking where trip = $1");
///         Ok(seen.bind(&flow[0].metadata().key).fetch_optional(db).await?)
///     }
///
///     async fn import(&self, db: &mut PgConnection, free_seats: i32) -> anyhow::Result<()> {
///         sqlx::query("update flight set free_seats = $1").bind(free_seats).execute(db).await?;
///         Ok(())
///     }
/// }
/// ```
pub trait Replay: Send + Sync + 'static {
    /// The state that the handlers read and no event carries; `()` for none. Capture files store it as JSON, so later builds
    /// must be able to read it. Fields that the catalogue marks as personal are pseudonymised here too.
    type State: Serialize + DeserializeOwned + Send;

    /// Returns the state as it was when the handlers read it, not as it is now. `flow` has at least one event, in stream
    /// order. This runs in production, in a read-only transaction. An error is recorded as a gap in the capture.
    fn export(
        &self,
        _db: &mut PgConnection,
        _flow: &[StoredEvent],
    ) -> impl Future<Output = anyhow::Result<Option<Self::State>>> + Send {
        std::future::ready(Ok(None))
    }

    /// Writes the state to the tables. The flows of one file share a database, so the rows may exist already.
    /// This runs after the captured [`Table`](crate::Table) rows are imported.
    fn import(&self, _db: &mut PgConnection, _state: Self::State) -> impl Future<Output = anyhow::Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// Repeats the request or timer tick that published `event`; [`StoredEvent::emitter`] names it. Events published and ids
    /// derived through `tx` get their original ids. Call the same code as the request or timer, so that a replay tests it.
    /// A replay needs this method only for timers, because it runs recorded requests again by itself.
    ///
    /// This also runs in production, when the database has gone back in time and lost the transaction. It is then committed only
    /// if it publishes what the stream holds. Pass a request's reply to [`Reply::restore`](crate::http::Reply::restore), and
    /// store [`Tx::original_time`] in place of the current time.
    fn redo(&self, _tx: &mut Tx, _event: &StoredEvent) -> impl Future<Output = anyhow::Result<Redo>> + Send {
        std::future::ready(Ok(Redo::Unknown))
    }
}

/// The result of [`Replay::redo`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redo {
    /// The work was repeated: commit the transaction.
    Done,
    /// The service cannot repeat the work. A replay then runs the recorded request, or else publishes the captured event.
    Unknown,
}

/// A [`Replay`] whose state is JSON.
pub(crate) trait ErasedReplay: Send + Sync {
    fn export<'a>(&'a self, db: &'a mut PgConnection, flow: &'a [StoredEvent]) -> Erased<'a, Option<Value>>;
    fn import<'a>(&'a self, db: &'a mut PgConnection, state: Value) -> Erased<'a, ()>;
    fn redo<'a>(&'a self, tx: &'a mut Tx, event: &'a StoredEvent) -> Erased<'a, Redo>;
}

type Erased<'a, T> = BoxFuture<'a, anyhow::Result<T>>;

impl<R: Replay> ErasedReplay for R {
    fn export<'a>(&'a self, db: &'a mut PgConnection, flow: &'a [StoredEvent]) -> Erased<'a, Option<Value>> {
        Box::pin(async move {
            let exported = Replay::export(self, db, flow).await?.map(|state| Json::of(&state)).transpose()?;
            Ok(exported.as_ref().map(capture::state::from_json))
        })
    }

    fn import<'a>(&'a self, db: &'a mut PgConnection, state: Value) -> Erased<'a, ()> {
        Box::pin(async move {
            let text = capture::state::to_json(&state).to_string();
            let state = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(&text))?;
            Replay::import(self, db, state).await
        })
    }

    fn redo<'a>(&'a self, tx: &'a mut Tx, event: &'a StoredEvent) -> Erased<'a, Redo> {
        Box::pin(Replay::redo(self, tx, event))
    }
}
