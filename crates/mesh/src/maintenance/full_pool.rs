//! Names a full pool in the log, and in the status that `meshctl doctor` reads. Work only waits then, so nothing else would.

use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;

use crate::base::connections::{Connections, PoolUse};
use crate::sidecar::handler::health::ProgramHealth;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A pool is full after this many looks in a row. Fewer are a burst.
const FULL_FROM: u32 = 5;

/// The log repeats it after this many more.
const REMIND_EVERY: u32 = 60;

/// Watches the pool on which handlers run, which is the program's if this is a sidecar.
pub(crate) async fn watch(connections: Connections, own: PgPool, program: Option<Arc<ProgramHealth>>) {
    let mut in_row: u32 = 0;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let pool = program.as_ref().map_or_else(|| Some(use_of(&own)), |program| program.pool());
        let pool = pool.filter(|pool| pool.used >= pool.most || connections.is_taken_by_slow_work(LOOK_EVERY));
        in_row = if pool.is_some() { in_row.saturating_add(1) } else { 0 };
        let full = pool.filter(|_| in_row >= FULL_FROM).map(|pool| describe(pool, &connections.holders()));
        if let Some(detail) = &full
            && (in_row - FULL_FROM).is_multiple_of(REMIND_EVERY)
        {
            tracing::warn!(
                detail,
                "the pool is full: look for slow handlers or locks, or raise `connections` in mesh.toml"
            );
        }
        connections.set_full(full);
    }
}

fn use_of(pool: &PgPool) -> PoolUse {
    let used = (pool.size() as usize).saturating_sub(pool.num_idle());
    PoolUse { used, most: pool.options().get_max_connections() as usize }
}

fn describe(PoolUse { used, most }: PoolUse, holders: &[(&str, usize)]) -> String {
    let holders = Vec::from_iter(holders.iter().map(|(subscriber, count)| format!("{count} for {subscriber}")));
    let holders = if holders.is_empty() { "none for a delivery".to_owned() } else { holders.join(", ") };
    format!("{used} of {most} connections are in use: {holders}")
}
