//! Reports the `pg_stat_statements` of one phase, per saga.

use std::fmt::Write;

use anyhow::ensure;
use sagamesh_testkit::{Postgres, PostgresOptions, install};
use sqlx::{Connection, PgConnection};

/// How many of the most expensive statements are listed; the total counts all.
const LISTED: usize = 30;
const QUERY_WIDTH: usize = 130;

/// The same statement in several databases is one row. Nested statements are not tracked, so nothing counts twice.
const READ: &str = "
    select query, sum(calls)::float8, sum(total_plan_time), sum(total_exec_time), sum(wal_bytes)::float8
    from pg_stat_statements where userid <> current_user::text::regrole group by query";

/// The text, then calls, milliseconds of planning and of execution, and bytes of WAL.
type Row = (String, f64, f64, f64, f64);

pub(super) async fn enable(options: PostgresOptions) -> anyhow::Result<PostgresOptions> {
    let programs = install::postgres().await?.directory;
    // Where distributions, conda and a build from source keep the modules.
    let has_module = ["../lib", "../lib/postgresql", "../lib64/pgsql"]
        .iter()
        .any(|folder| programs.join(folder).join("pg_stat_statements.so").is_file());
    ensure!(has_module, "the PostgreSQL in {} has no pg_stat_statements: leave out --statements", programs.display());
    Ok(options
        .setting("shared_preload_libraries", "pg_stat_statements")
        .setting("pg_stat_statements.track_planning", "on"))
}

pub(super) async fn reset(server: &Postgres) -> anyhow::Result<()> {
    server.execute("create extension if not exists pg_stat_statements").await?;
    server.execute("select pg_stat_statements_reset()").await?;
    Ok(())
}

/// A table of what ran since the reset, divided by the number of sagas.
pub(super) async fn table(server: &Postgres, sagas: usize) -> anyhow::Result<String> {
    let mut connection = PgConnection::connect(&server.url("postgres")).await?;
    let mut rows: Vec<Row> = sqlx::query_as(READ).fetch_all(&mut connection).await?;
    rows.sort_by(|one, other| (other.2 + other.3).total_cmp(&(one.2 + one.3)));
    let sum = |column: fn(&Row) -> f64| rows.iter().map(column).sum::<f64>();
    let total = ("all".to_owned(), sum(|row| row.1), sum(|row| row.2), sum(|row| row.3), sum(|row| row.4));
    let mut table = "     calls   plan ms   exec ms  WAL bytes  statement, per saga\n".to_owned();
    for (query, calls, planning, execution, wal) in [&total].into_iter().chain(rows.iter().take(LISTED)) {
        let query: String = query.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(QUERY_WIDTH).collect();
        let [calls, planning, execution, wal] = [calls, planning, execution, wal].map(|sum| sum / sagas as f64);
        writeln!(table, "{calls:>10.2}{planning:>10.3}{execution:>10.3}{wal:>11.0}  {query}")?;
    }
    Ok(table)
}
