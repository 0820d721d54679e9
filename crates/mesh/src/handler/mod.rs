//! The API that service code uses: subscribers, timers, transactions and failures.

pub(crate) mod act;
pub(crate) mod call;
#[cfg(feature = "cron")]
pub(crate) mod cron;
pub(crate) mod failure;
pub(crate) mod fairness;
pub(crate) mod kind;
pub(crate) mod kv;
pub(crate) mod mesh;
pub(crate) mod options;
pub(crate) mod rate;
pub(crate) mod replayable;
pub(crate) mod saga;
pub(crate) mod subscriber;
pub(crate) mod timer;
pub(crate) mod tx;
