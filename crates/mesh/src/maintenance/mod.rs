//! Periodic background work: clean-up, gauges and health checks.

pub(crate) mod cron;
pub(crate) mod full_pool;
pub(crate) mod janitor;
pub(crate) mod kv_upkeep;
pub(crate) mod poll;
pub(crate) mod stream_health;
pub(crate) mod upkeep;
pub(crate) mod vacuum;
