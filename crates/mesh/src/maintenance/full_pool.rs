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
        let pool = program.as_ref().map_or_else(|| Some(PoolUse::of(&own)), |program| program.pool());
        let shortage = pool.and_then(|pool| shortage(pool, &connections));
        in_row = if shortage.is_some() { in_row.saturating_add(1) } else { 0 };
        let full = shortage.filter(|_| in_row >= FULL_FROM);
        if let Some(shortage) = &full
            && (in_row - FULL_FROM).is_multiple_of(REMIND_EVERY)
        {
            tracing::warn!("{shortage}; look for slow handlers or locks, or raise `connections` in mesh.toml");
        }
        connections.set_full(full);
    }
}

/// Describes what has run out: the whole pool, or the part that deliveries may take.
fn shortage(PoolUse { used, most }: PoolUse, connections: &Connections) -> Option<String> {
    let holders = connections.holders();
    let list: Vec<_> = holders.iter().map(|(subscriber, count)| format!("{count} for {subscriber}")).collect();
    let list = if list.is_empty() { "none for a delivery".to_owned() } else { list.join(", ") };
    if used >= most {
        return Some(format!("the pool is full, and all {most} connections are in use: {list}"));
    }
    // A library's count may be outdated, and leaves out a delivery that has not begun its transaction, so it is not shown.
    let held: usize = holders.iter().map(|(_, count)| count).sum();
    let share =
        format!("the pool is full for deliveries, which have reserved {held} of its {most} connections: {list}");
    connections.is_taken_by_slow_work(LOOK_EVERY).then_some(share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_numbers_of_a_shortage_agree_with_its_cause() {
        let connections = Connections::default();
        let with_used = |used| shortage(PoolUse { used, most: 5 }, &connections);
        connections.limit(2, 2);
        assert_eq!(with_used(4), None);
        assert_eq!(with_used(5).unwrap(), "the pool is full, and all 5 connections are in use: none for a delivery");
        let _held = [connections.occupy("slow"), connections.occupy("slow")];
        tokio::time::advance(LOOK_EVERY).await;
        let share = "the pool is full for deliveries, which have reserved 2 of its 5 connections: 2 for slow";
        assert_eq!(with_used(0).unwrap(), share);
    }
}
