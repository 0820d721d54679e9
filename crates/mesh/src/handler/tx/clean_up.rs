//! Resets a shared transaction between two handlers, as a commit would, so that the second starts as in a new transaction.
//!
//! Deferred constraints are checked and deferred triggers fire, still under the first handler's settings. Then its cursors,
//! temporary tables, role and settings are discarded. Releasing a savepoint does none of this. PostgreSQL cannot renew `now()`
//! or release locks before the commit; see [`Subscriber::SHARES_TRANSACTIONS`](crate::Subscriber::SHARES_TRANSACTIONS).

use std::sync::Arc;

use sqlx::{AssertSqlSafe, PgConnection, SqlSafeStr, SqlStr};

/// Only `reset all` can clear a custom setting such as `app.tenant`, because PostgreSQL does not list those. It does not reset
/// the role. `mesh.reset_settings` runs it, and keeps the commit as durable as the strictest handler has asked.
const RESET: &str = "close all; discard temp; reset session authorization; reset role; select mesh.reset_settings()";

/// The constraints and settings that a clean-up restores. The server has quoted every name and value.
#[derive(Debug)]
struct Survey {
    has_deferrable: bool,
    initially_immediate: Option<String>,
    pooler_settings: Option<String>,
    lock_timeout: String,
    statement_timeout: String,
}

/// Reads the deferrable constraints and the settings to restore. Runs in every transaction, since a migration may run at any
/// time. The runtime's own deferred trigger is left out: it fires only in the transactions of a sidecar's program. A
/// constraint in a schema that the role may not use cannot be named, and so stays deferred until the end of each handler.
///
/// A pooler applies a client's start-up parameters with `set`, so `reset all` would lose them. Setting one to null shows the value
/// that a reset gives, and the outer `set_config` puts the first value back.
async fn survey(connection: &mut PgConnection) -> sqlx::Result<Survey> {
    let select = sqlx::query_as!(
        Survey,
        r#"
        with deferrable_constraint as (
            select format('%s.%I', c.connamespace::regnamespace, c.conname) as name,
                   not c.condeferred and has_schema_privilege(c.connamespace, 'usage')
                   and not pg_is_other_temp_schema(c.connamespace) as is_immediate
            from pg_trigger t
            cross join lateral (select * from pg_constraint where oid = t.tgconstraint offset 0) c
            where t.tgdeferrable and t.tgrelid <> 'mesh.held_event'::regclass
        ), parameter as materialized (
            select name, current_setting(name) as value
            from unnest('{application_name, client_encoding, DateStyle, IntervalStyle, search_path,
                          standard_conforming_strings, TimeZone}'::text[]) as name
        )
        select exists (select from deferrable_constraint) as "has_deferrable!",
               (select string_agg(distinct name, ', ') from deferrable_constraint where is_immediate) as initially_immediate,
               (select string_agg(format('set_config(%L, %L, false)', name, set_config(name, value, true)), ', ')
                from parameter where value <> set_config(name, null, true)) as pooler_settings,
               current_setting('lock_timeout') as "lock_timeout!",
               current_setting('statement_timeout') as "statement_timeout!"
        "#
    );
    select.fetch_one(connection).await
}

/// The statements that end a handler's part of one transaction. They take one round trip.
#[derive(Debug)]
pub(super) struct CleanUp {
    statements: SqlStr,
    /// Whether a handler has run since the last clean-up.
    is_due: bool,
}

impl CleanUp {
    /// Builds the clean-up statements. Call this before any handler has run in the transaction.
    pub(super) async fn prepare(connection: &mut PgConnection) -> sqlx::Result<Self> {
        let survey = survey(connection).await?;
        let mut statements = Vec::new();
        if survey.has_deferrable {
            // No statement returns constraints to their declared modes, so those are spelled out.
            statements.push("set constraints all immediate; set constraints all deferred".to_owned());
            statements.extend(survey.initially_immediate.map(|names| format!("set constraints {names} immediate")));
        }
        statements.push(RESET.to_owned());
        statements.extend(survey.pooler_settings.map(|calls| format!("select {calls}")));
        statements.push(format!("set local lock_timeout = '{}'", survey.lock_timeout));
        statements.push(format!("set local statement_timeout = '{}'", survey.statement_timeout));
        Ok(Self { statements: AssertSqlSafe(Arc::<str>::from(statements.join("; "))).into_sql_str(), is_due: false })
    }

    /// Notes that a handler begins. Returns the statements if they have to run first.
    pub(super) fn begin_part(&mut self) -> Option<SqlStr> {
        std::mem::replace(&mut self.is_due, true).then(|| self.statements.clone())
    }

    /// Returns the statements if a handler has run since the last clean-up.
    pub(super) fn take_due(&mut self) -> Option<SqlStr> {
        std::mem::take(&mut self.is_due).then(|| self.statements.clone())
    }
}
