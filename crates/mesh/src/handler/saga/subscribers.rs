//! The subscribers that run a saga's steps.

use std::marker::PhantomData;

use sagamesh_contracts::Publishes;

use super::definition::{PureStep, TxStep};
use super::effects::Effects;
use super::locked::Locked;
use crate::handler::failure::Failure;
use crate::handler::subscriber::{BatchSubscriber, Handled, Received, Subscriber};
use crate::handler::tx::Tx;

/// Runs the step `T` between loading and saving its state.
pub(crate) struct StepSubscriber<T>(pub(crate) PhantomData<T>);

/// A pure step cannot observe its transaction, so a whole batch shares the two statements.
impl<T: PureStep> BatchSubscriber for StepSubscriber<T> {
    type Event = T::Event;
    const NAME: &'static str = T::NAME;
    const PUBLISHES: Publishes = T::PUBLISHES;

    async fn handle(&self, tx: &mut Tx, batch: &[Received<T::Event>]) -> Result<Vec<Handled>, Failure> {
        let keys: Vec<String> = batch.iter().map(|received| T::key(&received.event)).collect();
        let mut locked = Locked::load(tx, &keys).await?;
        let steps = async {
            let mut handled = Vec::with_capacity(batch.len());
            let is_shared = tx.cause().is_none();
            for (received, key) in batch.iter().zip(&keys) {
                if is_shared {
                    tx.react_to(&received.metadata);
                }
                let mut state = locked.take(key)?;
                let mut effects = Effects::new(tx.derive_id("saga"));
                T::run(&mut state, &mut effects, received).map_err(|failure| locked.noted(key, failure))?;
                let is_changed = locked.put(key, &received.metadata, &state)?;
                effects.apply(tx).await?;
                handled.push(match effects.compensation {
                    Some(action) => Handled::Compensated(action),
                    None if is_changed || !effects.list.is_empty() => Handled::Effect,
                    None => Handled::NoEffect("state_unchanged"),
                });
            }
            Ok(handled)
        };
        let handled = steps.await;
        locked.finish(tx, T::NAME, handled).await
    }
}

impl<T: TxStep> Subscriber for StepSubscriber<T> {
    type Event = T::Event;
    const NAME: &'static str = T::NAME;
    const PUBLISHES: Publishes = T::PUBLISHES;

    async fn handle(&self, tx: &mut Tx, received: Received<T::Event>) -> Result<Handled, Failure> {
        let key = T::key(&received.event);
        let mut locked = Locked::load(tx, std::slice::from_ref(&key)).await?;
        let step = async {
            let mut state = locked.take(&key)?;
            let handled = T::run(&mut state, tx, &received).await.map_err(|failure| locked.noted(&key, failure))?;
            locked.put(&key, &received.metadata, &state)?;
            Ok(handled)
        };
        let handled = step.await;
        locked.finish(tx, T::NAME, handled).await
    }
}
