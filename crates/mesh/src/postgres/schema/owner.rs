//! Checks that the tables which a connection resolves are the service's own, and are not shadowed.
//!
//! A service names its tables without a schema, so the `search_path` decides which it gets. By default the path begins with a
//! schema named like the role, as soon as one exists. New tables would go there, and shadow those with the data.

use sqlx::migrate::Migrator;
use sqlx::{AssertSqlSafe, PgConnection};
use uuid::Uuid;

use crate::base::errors::Refused;
use crate::postgres::sandboxed;

/// Identifies a service's tables by their migration history.
#[derive(Debug, Clone)]
pub(crate) struct Tables {
    service: &'static str,
    /// The table of its history, as the service names it.
    history: String,
    /// The checksum of its first migration; a history with it is this service's. `None` without tables.
    first: Option<Vec<u8>>,
}

/// A table with the name of the service's history.
#[derive(Debug)]
struct History {
    schema: String,
    /// The unqualified name resolves to this table.
    is_found: bool,
    is_on_path: bool,
    is_ours: bool,
}

impl Tables {
    pub(crate) fn of(service: &'static str, migrator: &Migrator) -> Self {
        let first = migrator.iter().find(|migration| !migration.migration_type.is_down_migration());
        Self { service, history: migrator.table_name.to_string(), first: first.map(|first| first.checksum.to_vec()) }
    }

    /// Refuses a database outside the sandbox, that of another service, and a `search_path` that misses or hides the service's
    /// tables.
    pub(crate) async fn check(&self, connection: &mut PgConnection) -> anyhow::Result<()> {
        sandboxed::check(connection).await?;
        if let Some((owner, _)) = owner(connection).await?.filter(|(owner, _)| owner != self.service) {
            return refuse(format!(
                "this database belongs to the service `{owner}`: give `{}` a database of its own",
                self.service
            ));
        }
        let histories = self.histories(connection).await?;
        let found = histories.iter().find(|history| history.is_found);
        // A history off the path is only a copy, as long as the name resolves to the service's own.
        let has_own = found.is_some_and(|found| found.is_ours);
        let missed = |history: &&History| history.is_ours && !history.is_found && (history.is_on_path || !has_own);
        if let Some(History { schema, .. }) = histories.iter().find(missed) {
            return refuse(format!(
                "the schema {schema} has tables of this service, and the search_path does not lead to them"
            ));
        }
        let Some(History { schema, .. }) = found else { return Ok(()) };
        if schema == "mesh" && !has_own {
            return refuse("the search_path leads to the schema mesh, which is the runtime's".to_owned());
        }
        match hidden(connection, schema).await? {
            Some(tables) => {
                refuse(format!("other tables on the search_path hide those of the schema {schema}: {tables}"))
            }
            None => Ok(()),
        }
    }

    /// Refuses to migrate where new tables, and a second history, would be created beside the service's.
    pub(super) async fn check_target(&self, connection: &mut PgConnection) -> anyhow::Result<()> {
        let target = sqlx::query_scalar!("select quote_ident(current_schema())").fetch_one(&mut *connection).await?;
        let found = self.histories(connection).await?.into_iter().find(|history| history.is_found);
        match (found, target) {
            (Some(History { schema, .. }), Some(target)) if schema != target => refuse(format!(
                "the tables are in the schema {schema}, and migrations would create theirs in {target}, which is first on the \
                 search_path"
            )),
            _ => Ok(()),
        }
    }

    /// Records the service as the database's owner, unless one is recorded.
    pub(super) async fn claim(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        if owner(connection).await?.is_none() {
            let claim =
                sqlx::query!("insert into mesh.service (name) values ($1) on conflict do nothing", self.service);
            claim.execute(connection).await?;
        }
        Ok(())
    }

    /// None for a service without tables, or one that names the schema of its history and so does not go by the path.
    async fn histories(&self, connection: &mut PgConnection) -> sqlx::Result<Vec<History>> {
        let Some(first) = self.first.as_ref().filter(|_| !self.history.contains('.')) else { return Ok(Vec::new()) };
        let tables = sqlx::query!(
            r#"
            select quote_ident(n.nspname) as "schema!", format('%I.%I', n.nspname, c.relname) as "name!",
                   pg_table_is_visible(c.oid) as "is_found!", n.nspname = any (current_schemas(false)) as "is_on_path!",
                   has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select') as "is_readable!"
            from pg_class c join pg_namespace n on n.oid = c.relnamespace
            where c.relname = (parse_ident($1))[1]::name and c.relkind = 'r'
              and exists (select from pg_attribute where attrelid = c.oid and attname = 'checksum')
            "#,
            self.history,
        )
        .fetch_all(&mut *connection)
        .await?;
        let mut histories = Vec::new();
        for table in tables {
            // The name is quoted by the database itself.
            let has_first = format!("select exists (select from {} where checksum = $1)", table.name);
            let has_first = sqlx::query_scalar(AssertSqlSafe(has_first)).bind(first);
            let is_ours = table.is_readable && has_first.fetch_one(&mut *connection).await?;
            let schema = table.schema;
            let is_found = table.is_found;
            let is_on_path = table.is_on_path;
            histories.push(History { schema, is_found, is_on_path, is_ours });
        }
        Ok(histories)
    }
}

/// The service that a database belongs to, and the id of that database. Nothing before `migrate` has recorded it.
pub(crate) async fn owner(connection: &mut PgConnection) -> sqlx::Result<Option<(String, Uuid)>> {
    if !super::exists(connection, "mesh.service").await? {
        return Ok(None);
    }
    let row = sqlx::query!("select name, database_id from mesh.service").fetch_optional(connection).await?;
    Ok(row.map(|row| (row.name, row.database_id)))
}

/// Lists the tables of `schema` that other tables on the path shadow.
async fn hidden(connection: &mut PgConnection, schema: &str) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar!(
        r#"
        select string_agg(quote_ident(relname), ', ' order by relname) from pg_class
        where relnamespace = to_regnamespace($1) and relkind in ('r', 'p', 'v', 'm', 'S') and not pg_table_is_visible(oid)
        "#,
        schema,
    )
    .fetch_one(connection)
    .await
}

fn refuse(why: String) -> anyhow::Result<()> {
    Err(Refused(why).into())
}

#[cfg(test)]
mod tests;
