//! Connections to PostgreSQL, the classes of its errors, and schema migrations.

pub(crate) mod declaring;
pub(crate) mod errors;
pub(crate) mod kept;
mod outage;
pub(crate) mod pooler;
pub(crate) mod pools;
pub(crate) mod privileges;
pub(crate) mod relay_pool;
pub(crate) mod sandboxed;
pub(crate) mod schema;
mod sentinel;
pub(crate) mod sessions;
pub(crate) mod stranded;
pub(crate) mod task_lease;
pub(crate) mod watchdog;
