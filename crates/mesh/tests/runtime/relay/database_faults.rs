//! Tests a database session that is lost during startup.

use crate::probe::{opened, service};
use crate::world::World;

/// Startup waits for an unavailable database, also when the connection is lost during the startup checks.
#[tokio::test]
async fn startup_reconnects_after_losing_its_session() {
    let world = World::start().await;
    let mut held = world.pool().begin().await.unwrap();
    sqlx::raw_sql("lock table _sqlx_migrations").execute(&mut *held).await.unwrap();
    let lose_it = async {
        let end = "select count(pg_terminate_backend(pid, 10000)) from pg_stat_activity
                   where datname = current_database() and application_name = 'probe work' and wait_event_type = 'Lock'";
        world.until_count(end, 1).await;
        held.rollback().await.unwrap();
    };
    let (running, ()) = tokio::join!(world.run(service()), lose_it);
    running.publish(&[opened(1, 0)]).await.unwrap();
    world.until_published().await;
    running.stop().await.unwrap();
}
