//! The conformance suite: one call that checks a subscriber against the rules that every subscriber must follow.
//!
//! The suite runs a subscriber on the production delivery path and a real database, with a proxy between the two. It fails the
//! statements of a delivery one after the other, and checks what each failure leaves behind.

mod declared;
mod faults;
mod repeats;
mod sharing;
mod snapshot;
mod trial;
mod unreadable;
mod wire;

use std::fmt;

use envelope::{Event, RawMessage};
use uuid::Uuid;

pub use declared::Declared;

use super::{TestBed, message};
use trial::Trial;

/// A rule that every subscriber must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rule {
    /// The name is persistent, so it must be kebab-case and unique in the service.
    #[error("its name is kebab-case and the only one of its kind in the service")]
    Name,
    /// The events consumed and published are declared, because tools and permissions rely on the declarations.
    #[error("the catalogue and the durable consumer declare what it consumes and publishes")]
    Declared,
    /// The samples are handled and change something; otherwise they would test nothing.
    #[error("it handles the samples, and they change something")]
    Handled,
    /// The inbox claim, the effects and the published events commit together.
    #[error("the transaction is the runtime's: the handler begins and ends none")]
    OneTransaction,
    /// A redelivered event has no further effect.
    #[error("a redelivered event changes nothing")]
    Once,
    /// A failed statement leaves no partial effect and is never treated as a success.
    #[error("a handling whose statement fails leaves nothing behind and uses up its attempt")]
    Whole,
    /// Redelivery and replay publish the same events with the same ids.
    #[error("handled anew, an event leads to the same rows and the same events")]
    Derived,
    /// The results are the same in a shared transaction, which is how a backlog is handled.
    #[error("in a shared transaction an event leads to the same rows and the same events")]
    Shared,
    /// An undecodable message is dead-lettered, never dropped.
    #[error("an undecodable message is dead-lettered with its reason and its bytes")]
    Kept,
}

/// Why a subscriber does not pass. Its `Debug` form is its `Display` form, which is what `unwrap` in a test prints.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConformanceError {
    /// The subscriber breaks a rule.
    #[error("`{subscriber}` does not conform\n  rule: {rule}\n  seen: {seen}")]
    Broken {
        /// The subscriber.
        subscriber: String,
        /// The first rule that it breaks.
        rule: Rule,
        /// The behaviour that was seen instead.
        seen: String,
    },
    /// The suite could not continue: the database failed, a file is missing, or a sample cannot be encoded.
    #[error("the conformance suite cannot continue: {0:#}")]
    Suite(#[from] anyhow::Error),
}

impl ConformanceError {
    /// Returns the broken rule, or `None` if the suite itself failed.
    #[must_use]
    pub fn rule(&self) -> Option<Rule> {
        match self {
            Self::Broken { rule, .. } => Some(*rule),
            Self::Suite(_) => None,
        }
    }
}

impl fmt::Debug for ConformanceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<sqlx::Error> for ConformanceError {
    fn from(error: sqlx::Error) -> Self {
        Self::Suite(error.into())
    }
}

type Checked<T = ()> = Result<T, ConformanceError>;

/// Checks a subscriber against every [`Rule`].
///
/// `bed` creates the service on a fresh database that is prepared for the samples, and returns it with a guard that must live
/// as long as that database. It is called several times and must prepare the same state each time. `samples` are delivered in
/// order. The suite compares all of the service's tables and its outbox. When it compares two databases, it ignores times and
/// numbers that the database generates.
///
/// ```no_run
/// # use sagamesh::testing::{Declared, TestBed, conformance};
/// # async fn example<E: envelope::Event, G>(bed: impl AsyncFn() -> (G, TestBed), created: E) {
/// const DECLARED: Declared = Declared {
///     catalogue: "../../events/catalogue/payments.json",
///     durable: "../../nats/consumers/payments.json",
/// };
///
/// conformance("charge-customer", &DECLARED, bed, &[created]).await.unwrap();
/// # }
/// ```
///
/// # Causes of a failure
/// | rule | typical cause |
/// |---|---|
/// | [`Rule::Declared`] | `meshctl sync` was not run |
/// | [`Rule::Handled`] | the bed lacks the rows that the samples need |
/// | [`Rule::OneTransaction`] | the handler commits |
/// | [`Rule::Whole`] | the handler uses a second connection, or swallows an error |
/// | [`Rule::Derived`], [`Rule::Shared`] | the handler uses a random id, or a counter in memory |
/// | [`Rule::Shared`] | the handler only works in a transaction of its own |
///
/// # Errors
/// The first broken rule, or the reason why the suite cannot continue.
pub async fn conformance<E: Event, G>(
    subscriber: &str,
    declared: &Declared,
    bed: impl AsyncFn() -> (G, TestBed),
    samples: &[E],
) -> Result<(), ConformanceError> {
    let messages = messages(samples)?;
    let alone = Trial::begin(bed().await, subscriber).await?;
    declared::check(&alone, declared)?;
    let handled = repeats::check(&alone, &messages).await?;
    declared::check_published(&alone, declared, &handled.published)?;
    unreadable::check(&alone, &messages).await?;
    drop(alone);
    let failing = Trial::begin(bed().await, subscriber).await?;
    faults::check(&failing, &messages, &handled).await?;
    drop(failing);
    let shared = Trial::begin(bed().await, subscriber).await?;
    sharing::check(&shared, &messages, &handled).await
}

/// The samples as they come from the stream, under ids that are the same in every run.
fn messages<E: Event>(samples: &[E]) -> anyhow::Result<Vec<RawMessage>> {
    anyhow::ensure!(!samples.is_empty(), "there is no sample");
    samples.iter().zip(1_u128..).map(|(sample, n)| message(sample, Uuid::from_u128(n << 64 | 0x5a))).collect()
}
