//! Resets a shared transaction between two handlers, as a commit would, so that the second starts as in a new transaction.
//!
//! Deferred constraints are checked and deferred triggers fire, still under the first handler's settings. Then its cursors,
//! temporary tables, role and settings are discarded. Releasing a savepoint does none of this. PostgreSQL cannot renew `now()`
//! or release locks before the commit; see [`Subscriber::SHARES_TRANSACTIONS`](crate::Subscriber::SHARES_TRANSACTIONS).
//!
//! A handler that has not taken the connection needs no reset, unless its deferred writes can leave something behind. In a *plain*
//! schema they cannot: it has no deferrable constraint, and no function of the application's.

use std::sync::Arc;

use sqlx::{AssertSqlSafe, PgConnection, Row};

use crate::postgres::sessions::{Reset, Session};

/// Only `reset all` can clear a custom setting such as `app.tenant`, because PostgreSQL does not list those. It does not reset
/// the role. `mesh.reset_settings` runs it, and keeps the commit as durable as the strictest handler has asked.
const RESET: [&str; 4] = ["close all", "discard temp", "reset role", RESET_SETTINGS];
const RESET_SETTINGS: &str = "select mesh.reset_settings()";

/// Stands in for [`RESET_SETTINGS`], whose call is half the cost of a clean-up. Its two rows show whether the handler has asked for
/// another durability.
const RESET_SETTINGS_QUICKLY: &str = "show synchronous_commit; reset all; show synchronous_commit";

const CONFIRM_PLAIN: &str = "select mesh.confirm_plain_schema()";

/// The constraints and settings that a clean-up restores. The server has quoted every name and value.
#[derive(Debug)]
struct Survey {
    is_plain: bool,
    /// Only a superuser can change the session's user.
    is_superuser: bool,
    has_deferrable: bool,
    /// Whether a function of the application has an exception block, or is in a language that may have one.
    catches_errors: bool,
    initially_immediate: Option<String>,
    pooler_settings: Option<String>,
    lock_timeout: String,
    statement_timeout: String,
}

/// Reads the deferrable constraints and the settings to restore. The runtime's own deferred trigger is left out: it
/// fires only in the transactions of a sidecar's program. A constraint in a schema that the role may not use cannot be named, and
/// so stays deferred until the end of each handler.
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
        select mesh.has_plain_schema() as "is_plain!", exists (select from deferrable_constraint) as "has_deferrable!",
               exists (select from pg_proc p join pg_language l on l.oid = p.prolang
                       where p.oid >= 16384 and p.pronamespace <> 'mesh'::regnamespace and l.lanispl
                         and (l.lanname <> 'plpgsql' or p.prosrc ~* 'exception[[:space:]]*(when|--|/[*])')) as "catches_errors!",
               exists (select from pg_roles where rolsuper and oid = (select usesysid from pg_stat_get_activity(pg_backend_pid())))
                   as "is_superuser!",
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
    reset: Arc<Reset>,
    is_plain: bool,
    catches_errors: bool,
    /// Whether the transaction relies on a plain schema. A migration may run at any time, so the commit then confirms it.
    must_confirm: bool,
    /// False once `mesh.reset_settings` has run, because the quick statements would drop the durability that it keeps.
    may_be_quick: bool,
    /// The current handler's use of the database since the last clean-up. `None` before the first handler.
    used: Option<Used>,
}

/// How far a handler has used the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Used {
    Nothing,
    /// It has deferred writes in a schema that is not plain.
    Writes,
    Connection,
}

impl CleanUp {
    /// Surveys the schema, and builds the statements. Call this before any handler has run in the transaction.
    pub(super) async fn prepare(session: &mut Session) -> sqlx::Result<Self> {
        let survey = survey(session).await?;
        let mut statements = Vec::new();
        if survey.has_deferrable {
            // No statement returns constraints to their declared modes, so those are spelled out.
            statements.extend(["set constraints all immediate", "set constraints all deferred"].map(str::to_owned));
            statements.extend(survey.initially_immediate.map(|names| format!("set constraints {names} immediate")));
        }
        statements.extend(survey.is_superuser.then(|| "reset session authorization".to_owned()));
        statements.extend(RESET.map(str::to_owned));
        statements.extend(survey.pooler_settings.map(|calls| format!("select {calls}")));
        statements.push(format!("set local lock_timeout = '{}'", survey.lock_timeout));
        statements.push(format!("set local statement_timeout = '{}'", survey.statement_timeout));
        let quick = statements.join("; ").replace(RESET_SETTINGS, RESET_SETTINGS_QUICKLY).into();
        let reset = Arc::new(Reset { statements, quick });
        session.clean_up = survey.is_plain.then(|| Arc::clone(&reset));
        Ok(Self {
            is_plain: survey.is_plain,
            catches_errors: survey.catches_errors,
            must_confirm: false,
            ..Self::reusing(reset)
        })
    }

    /// Uses the statements of the connection's last survey, if that found a plain schema.
    pub(super) fn reuse(session: &Session) -> Option<Self> {
        session.clean_up.clone().map(Self::reusing)
    }

    fn reusing(reset: Arc<Reset>) -> Self {
        Self { reset, is_plain: true, catches_errors: false, must_confirm: true, may_be_quick: true, used: None }
    }

    /// Cleans up after a handler that has taken the connection, if the quick statements will do. Otherwise the clean-up stays due.
    pub(super) async fn run_quickly(&mut self, connection: &mut PgConnection) -> sqlx::Result<()> {
        if !self.may_be_quick || !self.is_connection_taken() {
            return Ok(());
        }
        let rows = sqlx::raw_sql(AssertSqlSafe(Arc::clone(&self.reset.quick))).fetch_all(&mut *connection).await?;
        let level = |index: usize| rows.get(index).ok_or(sqlx::Error::RowNotFound)?.try_get::<&str, _>(0);
        let (asked, usual) = (level(0)?, level(1)?);
        if asked == usual {
            self.used = Some(Used::Nothing);
        } else {
            sqlx::raw_sql(AssertSqlSafe(format!("set local mesh.durability = '{asked}'"))).execute(connection).await?;
        }
        Ok(())
    }

    pub(super) fn schema_catches_errors(&self) -> bool {
        self.catches_errors
    }

    pub(super) fn is_connection_taken(&self) -> bool {
        self.used == Some(Used::Connection)
    }

    pub(super) fn connection_taken(&mut self) {
        self.used = self.used.and(Some(Used::Connection));
    }

    pub(super) fn write_deferred(&mut self) {
        if self.is_plain {
            // A write that is held back has not locked its table, so a trigger can be added even after this transaction's survey.
            self.must_confirm = true;
        } else {
            self.used = self.used.max(Some(Used::Writes));
        }
    }

    /// Ends the current handler's part. Returns what it has used, and the statements that clean up after it.
    pub(super) fn end_part(&mut self) -> (Used, &[String]) {
        match self.used.replace(Used::Nothing) {
            None | Some(Used::Nothing) => (Used::Nothing, &[]),
            Some(used) => {
                self.may_be_quick = false;
                (used, &self.reset.statements)
            }
        }
    }

    /// Ends the last part, and returns the statements that precede the commit.
    pub(super) fn before_commit(&mut self) -> Vec<&str> {
        let confirmation = self.must_confirm.then_some(CONFIRM_PLAIN);
        self.end_part().1.iter().map(String::as_str).chain(confirmation).collect()
    }
}
