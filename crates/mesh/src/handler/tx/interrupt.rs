//! Stops a handler whose shared transaction cannot commit, before it sees an error that it would not get alone.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use crate::postgres::errors::is_locked;

/// Why a shared transaction cannot commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Interruption {
    #[error("a handler is not plain")]
    NotPlain,
    #[error("a handler's statement failed")]
    Failed,
    #[error("a handler's statement could not get a lock in time")]
    Blocked,
    /// It may be the write of any handler so far.
    #[error("a write that was held back failed")]
    HeldWrite,
}

/// The first interruption of a transaction. The runtime watches it while a handler has borrowed the [`Tx`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Interrupt(Arc<OnceLock<Interruption>>);

impl Interrupt {
    pub(super) fn raise(&self, interruption: Interruption) {
        self.0.get_or_init(|| interruption);
    }

    pub(super) fn raise_for(&self, error: &sqlx::Error) {
        self.raise(if is_locked(error) { Interruption::Blocked } else { Interruption::Failed });
    }

    pub(super) fn check(&self) -> Result<(), Interruption> {
        self.0.get().map_or(Ok(()), |interruption| Err(*interruption))
    }

    /// Waits for a handler. An interrupted one is dropped as soon as it waits, and its result is void even if it has caught the error.
    pub(crate) async fn guard<F: Future>(&self, handler: F) -> Result<F::Output, Interruption> {
        let mut handler = pin!(handler);
        poll_fn(|context| {
            let polled = handler.as_mut().poll(context);
            match self.check() {
                Ok(()) => polled.map(Ok),
                Err(interruption) => Poll::Ready(Err(interruption)),
            }
        })
        .await
    }
}

impl From<Interruption> for sqlx::Error {
    fn from(interruption: Interruption) -> Self {
        Self::Protocol(format!("the shared transaction is rolled back: {interruption}"))
    }
}
