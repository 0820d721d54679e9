//! The options of a subscriber, in one form for every kind and language.

use std::num::NonZeroUsize;
use std::time::Duration;

use super::call::CallSubscriber;
use super::fairness::Fairness;
use super::rate::Rate;
use super::subscriber::{BatchSubscriber, Policy, Subscriber};

/// The settings that a subscriber's author has chosen. A setting that its kind does not have keeps the default.
///
/// To add an option, give it a field here, and read it with `subscriber.options()` where it decides. Then declare it:
///
/// - In Rust, add an item to the trait, and copy it in a constructor below. The attribute of that trait is in
///   `crates/macros`, and its table of arguments is in `lib.rs`.
/// - In `subscribers.toml`, add a key to `Table` in `crates/sidecar/src/subscribers.rs`, and parse it in `options` there.
///   `meshctl sync` passes on every key that a library describes. List the key in `docs/subscribers-toml.md` too.
/// - In Python, add that key to `Options` in `_handlers.py`.
/// - In TypeScript, add it to an interface of options in `subscriber.ts`, and to `describeOptions` there.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// See [`Subscriber::policy`]. For a subscriber that makes requests, the timeout applies to one request.
    pub policy: Policy,
    /// See [`Subscriber::rate_limit`].
    pub rate_limit: Option<Rate>,
    /// See [`Subscriber::fairness`].
    pub fairness: Option<Fairness>,
    /// See [`Subscriber::SHARES_TRANSACTIONS`].
    pub shares_transactions: bool,
    /// See [`Subscriber::REBUILDS`].
    pub rebuilds: bool,
    /// See [`Subscriber::READ_MODEL`].
    pub read_model: Option<&'static str>,
    /// The most requests in flight per process. A list of deliveries is one request.
    pub concurrency: NonZeroUsize,
    /// The most deliveries in one request to a library.
    pub batch: NonZeroUsize,
    /// See [`CallSubscriber::GIVES_UP`].
    pub gives_up: bool,
    /// See [`CallSubscriber::give_up_after`].
    pub give_up_after: Option<Duration>,
}

impl Options {
    /// The options of a subscriber that has chosen nothing.
    pub const DEFAULT: Self = Self {
        policy: Policy::DEFAULT,
        rate_limit: None,
        fairness: None,
        shares_transactions: true,
        rebuilds: false,
        read_model: None,
        concurrency: NonZeroUsize::MIN,
        batch: NonZeroUsize::MIN,
        gives_up: false,
        give_up_after: None,
    };

    pub(crate) fn of<S: Subscriber<Context>, Context: Send>(subscriber: &S) -> Self {
        Self {
            policy: subscriber.policy(),
            rate_limit: subscriber.rate_limit(),
            fairness: subscriber.fairness(),
            shares_transactions: S::SHARES_TRANSACTIONS,
            rebuilds: S::REBUILDS,
            read_model: S::READ_MODEL,
            ..Self::DEFAULT
        }
    }

    pub(crate) fn of_batch<S: BatchSubscriber>(subscriber: &S) -> Self {
        Self { policy: subscriber.policy(), rebuilds: S::REBUILDS, read_model: S::READ_MODEL, ..Self::DEFAULT }
    }

    pub(crate) fn of_call<S: CallSubscriber>(subscriber: &S) -> Self {
        Self {
            policy: subscriber.policy(),
            rate_limit: subscriber.rate_limit(),
            fairness: subscriber.fairness(),
            concurrency: subscriber.concurrency(),
            gives_up: S::GIVES_UP,
            give_up_after: subscriber.give_up_after(),
            ..Self::DEFAULT
        }
    }

    /// Its rate limits: the one for all events, and the one for each tenant.
    pub(crate) fn rates(self) -> impl Iterator<Item = Rate> {
        self.rate_limit.into_iter().chain(self.fairness.and_then(|fairness| fairness.rate))
    }
}
