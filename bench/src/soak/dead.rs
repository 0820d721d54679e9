//! Checks that autovacuum keeps up with dead rows.
//!
//! Autovacuum skips a table until its dead rows reach a threshold: a base number plus a share of the table, from the table's or
//! the server's settings. A growing table may therefore have more and more dead rows, and only growth beyond the threshold
//! shows that they are not being removed.

use sqlx::PgPool;

use super::slope;

/// Dead rows of a table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dead {
    rows: f64,
    /// The number of dead rows that triggers autovacuum.
    threshold: f64,
}

const QUERY: &str = "
    select s.schemaname || '.' || s.relname, s.n_dead_tup::float8,
           coalesce(o.base, current_setting('autovacuum_vacuum_threshold'))::float8
           + coalesce(o.share, current_setting('autovacuum_vacuum_scale_factor'))::float8 * greatest(c.reltuples::float8, 0)
    from pg_stat_user_tables s
    join pg_class c on c.oid = s.relid
    cross join lateral (
        select max(option_value) filter (where option_name = 'autovacuum_vacuum_threshold') as base,
               max(option_value) filter (where option_name = 'autovacuum_vacuum_scale_factor') as share
        from pg_options_to_table(c.reloptions)
    ) o";

/// The dead rows of each table, by table name.
pub(super) async fn look(database: &PgPool) -> sqlx::Result<Vec<(String, Dead)>> {
    let tables: Vec<(String, f64, f64)> = sqlx::query_as(QUERY).fetch_all(database).await?;
    Ok(tables.into_iter().map(|(table, rows, threshold)| (table, Dead { rows, threshold })).collect())
}

/// Whether the dead rows grew by more than the autovacuum threshold.
pub(super) fn accumulates(seen: &[(f64, Dead)]) -> bool {
    let points: Vec<(f64, f64)> = seen.iter().map(|(seconds, dead)| (*seconds, dead.rows)).collect();
    let threshold = seen.last().map(|(_, dead)| dead.threshold).unwrap_or_default();
    // Autovacuum runs once a minute. The resulting sawtooth can look like growth of a fifth of its median.
    slope::growth(&points) > threshold + slope::level(&points) / 4.0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A quarter of an hour of samples from a table with `pace` dead rows per second, vacuumed every `vacuum_every` seconds.
    fn seen(pace: f64, vacuum_every: u32, threshold: f64) -> Vec<(f64, Dead)> {
        let look = |second: u32| (f64::from(second), Dead { rows: f64::from(second % vacuum_every) * pace, threshold });
        (0..900).step_by(2).map(look).collect()
    }

    #[test]
    fn growth_beyond_the_vacuum_threshold_is_reported() {
        assert!(!accumulates(&seen(256.0, 60, 2_000.0)), "a minute's worth each time");
        assert!(!accumulates(&seen(10.0, 900, 10_000.0)), "not yet as many as vacuum waits for");
        assert!(accumulates(&seen(10.0, 900, 1_000.0)), "vacuum should have come and has not");
        assert!(!accumulates(&[]));
    }
}
