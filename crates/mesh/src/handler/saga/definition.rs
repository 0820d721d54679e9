//! The traits that `#[saga]` implements.

use envelope::{Event, Lift};
use sagamesh_contracts::Publishes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::PgExecutor;

use super::effects::Effects;
use super::{codec, table};
use crate::handler::failure::Failure;
use crate::handler::subscriber::{Handled, Received};
use crate::handler::tx::Tx;

/// The state of a saga: one value for each key, which belongs to one service. [`#[saga]`](macro@crate::saga) implements it.
#[doc = include_str!("saga.md")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a saga",
    note = "put `#[saga(\"name\")]` on the `impl` block that has its steps"
)]
pub trait Saga: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The saga's name, which is persistent: its states are stored under it.
    const NAME: &'static str;

    /// The version of the stored form.
    const VERSION: u16 = 1;

    /// For each older version, the function that converts it to the next.
    const UPCASTS: &'static [(u16, Lift)] = &[];

    /// The JSON names of the fields that hold personal data, beyond those that events mark. In an ended saga, both kinds
    /// expire with the events.
    const PERSONAL: &'static [&'static str] = &[];

    /// Whether the saga has ended. Its steps still run for late events, since the state is kept.
    fn has_ended(&self) -> bool {
        false
    }

    /// Reads the state of `key` without locking it, as for a `GET` route. `None` if no step has changed it.
    ///
    /// # Errors
    /// When the database fails, or the stored state cannot be decoded.
    fn load<'e>(db: impl PgExecutor<'e>, key: &str) -> impl Future<Output = sqlx::Result<Option<Self>>> + Send {
        async move {
            let Some(stored) = table::read_state(db, Self::NAME, key).await? else { return Ok(None) };
            let decode = if stored.expired { codec::decode_expired } else { codec::decode };
            let state = decode(stored.state.get(), stored.version, Self::VERSION, Self::UPCASTS);
            state.map(Some).map_err(sqlx::Error::decode)
        }
    }

    #[doc(hidden)]
    fn visit_steps(visitor: &mut impl StepVisitor<Self>);
}

/// Receives the steps of a saga as types.
pub trait StepVisitor<S> {
    /// Receives a step that does no I/O.
    fn pure<T: PureStep<Saga = S>>(&mut self);
    /// Receives a step that takes the transaction.
    fn with_tx<T: TxStep<Saga = S>>(&mut self);
}

/// A saga's reaction to one event type.
pub trait Step: Send + Sync + 'static {
    /// The state that it changes.
    type Saga: Saga;
    /// The event that it consumes.
    type Event: Event;
    /// The name of its subscriber.
    const NAME: &'static str;
    /// The events that it may publish or schedule.
    const PUBLISHES: Publishes;
    /// The field that [`Step::key`] reads instead of the event's key.
    const KEY_FIELD: Option<&'static str> = None;

    /// The key of the state that an event concerns.
    fn key(event: &Self::Event) -> String {
        event.key()
    }
}

/// A step that does no I/O.
pub trait PureStep: Step {
    /// Calls the user's method.
    fn run(state: &mut Self::Saga, effects: &mut Effects, received: &Received<Self::Event>) -> Result<(), Failure>;
}

/// A step that takes the transaction.
pub trait TxStep: Step {
    /// Calls the user's method.
    fn run(
        state: &mut Self::Saga,
        tx: &mut Tx,
        received: &Received<Self::Event>,
    ) -> impl Future<Output = Result<Handled, Failure>> + Send;
}

const ON: &str = "-on-";

/// The length of [`step_name`].
pub const fn step_name_len<T: Step>() -> usize {
    T::Saga::NAME.len() + ON.len() + T::Event::NAME.len()
}

/// `<saga>-on-<event>` at compile time. Both parts are stored names already, so no rename in Rust changes it.
pub const fn step_name<T: Step, const LEN: usize>() -> [u8; LEN] {
    let mut name = [0; LEN];
    let (saga, rest) = name.split_at_mut(T::Saga::NAME.len());
    let (on, event) = rest.split_at_mut(ON.len());
    saga.copy_from_slice(T::Saga::NAME.as_bytes());
    on.copy_from_slice(ON.as_bytes());
    let mut at = 0;
    while at < event.len() {
        event[at] = match T::Event::NAME.as_bytes()[at] {
            b'_' => b'-',
            other => other,
        };
        at += 1;
    }
    name
}

/// Parses the key for a step that takes it in place of the event.
pub fn parse_key<T: Step, K: std::str::FromStr<Err: std::fmt::Display>>(event: &T::Event) -> Result<K, Failure> {
    let key = T::key(event);
    key.parse().map_err(|error| Failure::Reject(anyhow::anyhow!("the step cannot parse the key {key:?}: {error}")))
}
