//! Periodic upkeep: creates partitions ahead of time, updates gauges and checks the connections.

use std::sync::Arc;
use std::time::Duration;

use sqlx::{Connection, PgPool};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::base::context::ServiceContext;
use crate::base::errors::{Refused, describe};
use crate::base::lifecycle::{Check, Lifecycle};
use crate::base::metrics;
use crate::base::ops::{Gauges, ServerConnections};
use crate::handler::mesh::Mesh;
use crate::nats::Broker;
use crate::outbox::status;
use crate::postgres::schema::Tables;

/// How often the gauges are taken.
const GAUGES_EVERY: Duration = Duration::from_secs(5);

/// How often they are taken in a quiet service, while they are all zero.
const QUIET_GAUGES_EVERY: Duration = Duration::from_secs(30);

/// This many parked deliveries that need nobody are counted less often, because a count reads every one.
const LARGE_BACKLOG: u64 = 10_000;
const LARGE_BACKLOG_EVERY: Duration = Duration::from_secs(60);

/// How often partitions are made.
const PARTITIONS_EVERY: Duration = Duration::from_secs(3_600);

/// The retry delay after a failure to create partitions. Rows go to the default partition meanwhile.
const PARTITIONS_AGAIN: Duration = Duration::from_secs(60);

/// How often it is checked that the tables are still the service's own.
const TABLES_EVERY: Duration = Duration::from_secs(30);

/// Partitions ready before their day comes: a week, so that days of failing DDL do not matter.
const PARTITION_DAYS_AHEAD: i32 = 7;

/// Runs the upkeep until the process stops.
pub(crate) async fn run(mesh: Mesh, broker: Arc<Broker>, tables: Tables, has_pooler: bool) {
    let lifecycle = mesh.lifecycle().clone();
    let mut gauges = interval(GAUGES_EVERY);
    gauges.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut partitions_due = Instant::now();
    let mut tables_due = Instant::now() + TABLES_EVERY;
    let mut backlog = None;
    let mut all_zero_at: Option<Instant> = None;
    loop {
        tokio::select! {
            _ = gauges.tick() => {}
            () = lifecycle.soft().cancelled() => return,
        }
        if Instant::now() >= partitions_due {
            let made = mesh.context().links.bound(ensure_partitions(mesh.pool())).await;
            let made = mesh.context().background.record("partitions", made);
            partitions_due = Instant::now() + if made.is_some() { PARTITIONS_EVERY } else { PARTITIONS_AGAIN };
        }
        check_broker(&broker, &lifecycle).await;
        let pool = mesh.pool();
        metrics::pool_connections(pool.size(), u32::try_from(pool.num_idle()).unwrap_or(u32::MAX));
        let is_quiet = mesh.context().latest_poll.shows(|pending| pending.is_quiet && !pending.has_failure);
        if !is_quiet || all_zero_at.is_none_or(|at| at.elapsed() >= QUIET_GAUGES_EVERY) {
            let gauges = check_database(pool, &lifecycle, mesh.context(), &mut backlog).await;
            let are_zero =
                matches!(gauges, Some(Gauges { pending: 0, failed: 0, parked: 0, going_on: 0, dead: 0, .. }));
            all_zero_at = are_zero.then(Instant::now);
            if gauges.is_some() {
                let counted = mesh.context().links.bound(count_server_connections(pool, has_pooler)).await;
                mesh.context().ops.set_server_connections(counted.ok());
            }
        } else {
            // The shared poll has just had its answer.
            lifecycle.readiness().holds(Check::Database);
        }
        if Instant::now() >= tables_due {
            tables_due = Instant::now() + TABLES_EVERY;
            check_tables(&mesh, &tables).await;
        }
    }
}

async fn ensure_partitions(pool: &PgPool) -> sqlx::Result<()> {
    for day in 0..=PARTITION_DAYS_AHEAD {
        let made = sqlx::query_scalar!(r#"select mesh.ensure_partitions($1) as "made!""#, day).fetch_one(pool).await?;
        tracing::debug!(day, made, "partitions are ready");
    }
    Ok(())
}

/// Checks that no new tables shadow the service's own. Outages are left to `check_database`.
async fn check_tables(mesh: &Mesh, tables: &Tables) {
    let checked = async { tables.check(&mut *mesh.pool().acquire().await?).await };
    match tokio::time::timeout(GAUGES_EVERY, checked).await {
        Ok(Ok(())) => mesh.lifecycle().readiness().holds(Check::Schema),
        Ok(Err(error)) if error.is::<Refused>() => mesh.lifecycle().readiness().fails(Check::Schema, error.to_string()),
        Ok(Err(_)) | Err(_) => {}
    }
}

/// Probes the broker, and leaves a server that has announced its shutdown.
pub(crate) async fn check_broker(broker: &Broker, lifecycle: &Lifecycle) {
    if broker.events().take_lame_duck() {
        // The server disconnects some time after its notice. Ticks differ between processes, which spreads the reconnects.
        broker.leave_server().await;
    }
    let alive = broker.is_alive().await;
    metrics::broker_connected(alive);
    if alive {
        lifecycle.readiness().holds(Check::Broker);
        broker.measure_certificates().await;
    } else if broker.events().is_connected() {
        let server = broker.connection().client.server_info().server_name;
        lifecycle.readiness().broker_is_down(format!("JetStream does not answer through the NATS server {server}"));
    } else {
        match lifecycle.soft().run_until_cancelled(broker.refusal()).await.flatten() {
            Some(refusal) => lifecycle.readiness().broker_refuses(describe(&refusal)),
            None => lifecycle.readiness().broker_is_down("NATS does not answer"),
        }
    }
}

/// Asks whether the database answers, and takes the gauges of the outbox and of the dead letters. `backlog` is the last
/// count of a large backlog, and its time.
async fn check_database(
    pool: &PgPool,
    lifecycle: &Lifecycle,
    context: &ServiceContext,
    backlog: &mut Option<(u64, Instant)>,
) -> Option<Gauges> {
    let answer = context.links.bound(ping(pool)).await;
    // A busy service stays ready, because taking it out of the load balancer would overload the others.
    let is_busy = matches!(answer, Err(sqlx::Error::PoolTimedOut))
        && pool.size() == pool.options().get_max_connections()
        && context.links.has_answered_within(GAUGES_EVERY);
    if let Err(error) = &answer
        && !is_busy
    {
        context.database_suspect.notify_one();
        lifecycle.readiness().fails(Check::Database, format!("the database does not answer: {error}"));
        return None;
    }
    lifecycle.readiness().holds(Check::Database);
    answer.ok()?;
    backlog.take_if(|(_, counted_at)| counted_at.elapsed() >= LARGE_BACKLOG_EVERY);
    let gauges = context.links.bound(status::gauges_given(pool, backlog.map(|(count, _)| count))).await;
    let gauges = context.background.record("gauges", gauges)?;
    if gauges.going_on >= LARGE_BACKLOG {
        backlog.get_or_insert((gauges.going_on, Instant::now()));
    }
    context.ops.outbox(gauges);
    metrics::outbox_pending(gauges.pending, gauges.oldest);
    metrics::outbox_failed(gauges.failed);
    metrics::dead_letters(gauges.parked, gauges.going_on, gauges.dead);
    Some(gauges)
}

/// Any role sees the database and the user of every session, and only a client's session has both.
async fn count_server_connections(pool: &PgPool, has_pooler: bool) -> sqlx::Result<ServerConnections> {
    let count = sqlx::query_as!(
        ServerConnections,
        r#"
        select (extract(epoch from pg_postmaster_start_time()) * 1000000)::bigint as "started!",
               current_setting('max_connections')::bigint - current_setting('superuser_reserved_connections')::bigint
                   - coalesce(current_setting('reserved_connections', true)::bigint, 0) as "most!",
               (select count(*) from pg_stat_activity where datid is not null and usesysid is not null) as "open!",
               $1::boolean as "has_pooler!"
        "#,
        has_pooler,
    );
    count.fetch_one(pool).await
}

async fn ping(pool: &PgPool) -> sqlx::Result<()> {
    pool.acquire().await?.ping().await
}
