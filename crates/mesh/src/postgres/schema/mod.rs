//! Applies and checks migrations. Only `migrate` changes the schema; everything else only checks it.
//!
//! Two histories live in one database: the runtime's own in `mesh._sqlx_migrations`, the service's in its own table.
//! Migrations only ever expand, so a build runs on its own schema and on any newer one; that is what makes a rollback of
//! the program possible without one of the data.

pub(crate) mod declared;
mod owner;
mod target;
mod waits;

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use sqlx::migrate::{Migrate, MigrateError, Migration, Migrator};
use sqlx::{AssertSqlSafe, Connection, PgConnection, SqlSafeStr};

pub(crate) use owner::{Tables, owner};
pub(crate) use target::Reached;
use target::Target;

/// The runtime's own tables.
pub(crate) static MESH: LazyLock<Migrator> = LazyLock::new(|| {
    let mut migrator = sqlx::migrate!("./migrations");
    migrator.create_schema("mesh");
    migrator.dangerous_set_table_name("mesh._sqlx_migrations");
    migrator
});

/// Namespace of the advisory lock that serialises migrations.
const LOCK: &str = "mesh/migrate";

/// How many times a migration tries to lock its tables, and the pause that lets others use them: three minutes in all.
const TRIES_MAX: u32 = 60;
const AGAIN: Duration = Duration::from_secs(1);

/// Why a database's schema cannot be used or migrated.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    /// The build needs migrations that were not run.
    #[error("the schema is older than this build: {} not applied; run `{service} migrate` first", .pending.join(", "))]
    Older {
        /// The service whose `migrate` subcommand applies them.
        service: &'static str,
        /// The missing migrations by number and name.
        pending: Vec<String>,
    },
    /// A migration was edited after it had been applied.
    #[error("migration {migration} was changed after it was applied to this database")]
    Changed {
        /// Its number and name.
        migration: String,
    },
    /// A migration could not be applied.
    #[error("a migration failed")]
    Migrate(#[from] MigrateError),
    /// The database cannot be reached or refuses.
    #[error("the schema cannot be read")]
    Database(#[from] sqlx::Error),
}

/// Implements `<service> migrate`: checks that the tables are the service's own, runs [`migrate`], and records the owner.
///
/// # Errors
/// [`SchemaError`], or a refusal, before which none of the service's tables was touched.
pub(crate) async fn migrate_service(
    target: &impl Target,
    service: &'static str,
    migrator: &Migrator,
) -> anyhow::Result<()> {
    let tables = Tables::of(service, migrator);
    let mut connection = PgConnection::connect_with(&target.options()).await.map_err(SchemaError::from)?;
    tables.check(&mut connection).await?;
    if !pending(&mut connection, migrator).await?.is_empty() {
        tables.check_target(&mut connection).await?;
        // Under a role named `mesh`, the runtime's schema is first on the path once it exists.
        migrate(target, &Migrator::DEFAULT).await?;
        tables.check(&mut connection).await?;
        declared::make_way(&mut connection).await?;
    }
    connection.close().await?;
    migrate(target, migrator).await?;
    // Use a new connection: migrations may outlast the timeout of an idle one.
    let mut connection = PgConnection::connect_with(&target.options()).await?;
    tables.claim(&mut connection).await?;
    tables.check(&mut connection).await?;
    declared::make_way(&mut connection).await?;
    Ok(connection.close().await?)
}

/// Brings the runtime's tables and then the service's up to date. Any number of processes may do it at once.
///
/// A schema that is newer than the build is left as it is: after a rollback the older `migrate` has nothing to do. With nothing
/// to apply, no lock is taken, so processes of an older build can start while a newer one migrates.
///
/// # Errors
/// [`SchemaError`]. Migrations that were applied before the failing one stay applied.
pub(crate) async fn migrate(target: &impl Target, service: &Migrator) -> Result<(), SchemaError> {
    let mut connection = PgConnection::connect_with(&target.options()).await?;
    if pending(&mut connection, &MESH).await?.is_empty() && pending(&mut connection, service).await?.is_empty() {
        return Ok(connection.close().await?);
    }
    // The library's own lock belongs to a session, and a pooler in transaction mode hands that session to others. So
    // the lock is one of a transaction, held open on a connection that does nothing else.
    let mut holder = PgConnection::connect_with(&target.options()).await?;
    if !try_lock(&mut holder).await? {
        tracing::info!("another process is migrating this database; waiting until it has finished");
        while !try_lock(&mut holder).await? {
            tokio::time::sleep(AGAIN).await;
        }
    }
    let pid = sqlx::query_scalar!(r#"select pg_backend_pid() as "pid!""#).fetch_one(&mut connection).await?;
    waits::reported(target, pid, Box::pin(apply_all(&mut connection, service))).await?;
    connection.close().await?;
    sqlx::raw_sql("commit").execute(&mut holder).await?;
    holder.close().await?;
    Ok(())
}

/// Applies the pending migrations of the runtime, and then those of the service.
async fn apply_all(connection: &mut PgConnection, service: &Migrator) -> Result<(), SchemaError> {
    drop_unfinished_indexes(connection).await?;
    let mut mesh = lenient(&MESH);
    if applied(connection, &MESH).await?.is_empty() {
        mesh.migrations.to_mut().iter_mut().for_each(build_index_at_once);
    }
    // Backslashes in the runtime's migrations are literal. The service's own are written for the database's setting.
    let strings = ["set standard_conforming_strings = on", "reset standard_conforming_strings"];
    for (migrator, strings) in [&mesh, service].into_iter().zip(strings) {
        // Even with nothing to apply, the library would create a history in the first schema of the path.
        if pending(connection, migrator).await?.is_empty() {
            continue;
        }
        sqlx::query(strings).execute(&mut *connection).await?;
        for migration in migrator.iter() {
            apply(connection, migrator, migration).await?;
        }
    }
    Ok(())
}

/// A concurrent index waits for every older transaction of the database, even for one that reads other tables. Nobody uses the
/// tables of a first migration yet, so there the index is built the ordinary way. The checksum stays that of the file.
fn build_index_at_once(migration: &mut Migration) {
    let ordinary = migration.sql.as_str().replace(" index concurrently", " index");
    migration.sql = AssertSqlSafe(ordinary).into_sql_str();
}

/// Drops the invalid index that an interrupted `create index concurrently` of the runtime leaves, so that it is built again.
async fn drop_unfinished_indexes(connection: &mut PgConnection) -> sqlx::Result<()> {
    let select = sqlx::query_scalar!(
        r#"
        select format('drop index concurrently %s', indexrelid::regclass) as "statement!"
        from pg_index join pg_class c on c.oid = indexrelid
        where not indisvalid and c.relkind = 'i' and c.relnamespace = to_regnamespace('mesh')
        "#
    );
    for statement in select.fetch_all(&mut *connection).await? {
        sqlx::raw_sql(AssertSqlSafe(statement)).execute(&mut *connection).await?;
    }
    Ok(())
}

/// Tries to take the migration lock, in a transaction that stays open. It never waits for the lock in a transaction: `create
/// index concurrently` waits for every transaction with a snapshot, and would deadlock if its session held the lock. For the
/// same reason this transaction is read committed, whatever the database's default is: it then keeps no snapshot.
///
/// TCP keepalives detect a lost holder within seconds. Without them, a machine that fails mid-migration would hold the lock for
/// hours.
async fn try_lock(holder: &mut PgConnection) -> sqlx::Result<bool> {
    const BEGIN: &str = "begin isolation level read committed; set local idle_in_transaction_session_timeout = 0;
                         set local tcp_keepalives_idle = 10; set local tcp_keepalives_interval = 5; set local tcp_keepalives_count = 4";
    sqlx::raw_sql(BEGIN).execute(&mut *holder).await?;
    let locked = sqlx::query_scalar!(r#"select pg_try_advisory_xact_lock(hashtextextended($1, 0)) as "locked!""#, LOCK)
        .fetch_one(&mut *holder)
        .await?;
    if !locked {
        sqlx::raw_sql("rollback").execute(holder).await?;
    }
    Ok(locked)
}

/// Applies the migrations up to and including this one, unless they are already applied.
///
/// A statement that waits for a table lock blocks all later ones. So a migration yields to a long reader, such as a backup, and
/// retries. Migrations outside a transaction, such as `create index concurrently`, get no lock timeout: they do not block
/// others and cannot be retried.
async fn apply(connection: &mut PgConnection, migrator: &Migrator, migration: &Migration) -> Result<(), SchemaError> {
    let give_way = if migration.no_tx { "set lock_timeout = 0" } else { "set lock_timeout = '2s'" };
    sqlx::query(give_way).execute(&mut *connection).await?;
    let mut tries = 1;
    loop {
        match lenient(migrator).run_direct(Some(migration.version), connection, false).await {
            Err(error) if is_locked(&error) && tries < TRIES_MAX => {
                tracing::warn!(%error, tries, "a long transaction locks a table; the migration is retried");
                tries += 1;
                tokio::time::sleep(AGAIN).await;
            }
            ended => return Ok(ended?),
        }
    }
}

/// Whether a migration waited too long for a table.
fn is_locked(error: &MigrateError) -> bool {
    let (MigrateError::Execute(error) | MigrateError::ExecuteMigration(error, _)) = error else { return false };
    super::errors::is_locked(error)
}

/// Copies a migrator, disabling its session lock and tolerating applied migrations that it does not know.
fn lenient(migrator: &Migrator) -> Migrator {
    Migrator {
        migrations: migrator.migrations.clone(),
        ignore_missing: true,
        locking: false,
        no_tx: migrator.no_tx,
        table_name: migrator.table_name.clone(),
        create_schemas: migrator.create_schemas.clone(),
    }
}

/// Whether this build can run on the database. Warns when the schema is newer, and when commits may be lost.
///
/// # Errors
/// [`SchemaError::Older`], [`SchemaError::Changed`], or that the database cannot be asked.
pub(crate) async fn check(
    connection: &mut PgConnection,
    service: &'static str,
    migrator: &Migrator,
) -> Result<(), SchemaError> {
    let mut missing = pending(connection, &MESH).await?;
    missing.extend(pending(connection, migrator).await?);
    warn_of_lost_commits(connection).await?;
    if missing.is_empty() { Ok(()) } else { Err(SchemaError::Older { service, pending: missing }) }
}

/// The migrations that this build needs and the database lacks, by number and name.
async fn pending(connection: &mut PgConnection, migrator: &Migrator) -> Result<Vec<String>, SchemaError> {
    let applied = applied(connection, migrator).await?;
    let mut pending = Vec::new();
    for migration in migrator.iter().filter(|migration| !migration.migration_type.is_down_migration()) {
        match applied.get(&migration.version) {
            None => pending.push(title(migration)),
            Some(checksum) if *checksum != *migration.checksum => {
                return Err(SchemaError::Changed { migration: title(migration) });
            }
            Some(_) => {}
        }
    }
    let newer = applied.keys().filter(|version| !migrator.version_exists(**version)).count();
    if newer > 0 {
        tracing::warn!(newer, table = %migrator.table_name, "the schema is newer than this build");
    }
    Ok(pending)
}

/// Warns if commits are asynchronous: a server crash could then undo transactions whose events are already in the stream.
async fn warn_of_lost_commits(connection: &mut PgConnection) -> Result<(), SchemaError> {
    let setting = sqlx::query_scalar!(r#"select current_setting('synchronous_commit') as "setting!""#)
        .fetch_one(&mut *connection)
        .await?;
    if setting == "off" {
        tracing::warn!(synchronous_commit = setting, "a crash of the database may undo what was published");
    } else {
        tracing::debug!(synchronous_commit = setting, "commits survive a crash of the database");
    }
    Ok(())
}

fn title(migration: &Migration) -> String {
    format!("{:04} {}", migration.version, migration.description)
}

/// Checksums by version; none when the history was never begun.
async fn applied(connection: &mut PgConnection, migrator: &Migrator) -> Result<BTreeMap<i64, Vec<u8>>, SchemaError> {
    let table: &str = &migrator.table_name;
    if !exists(connection, table).await? {
        return Ok(BTreeMap::new());
    }
    let applied = connection.list_applied_migrations(table).await?;
    Ok(applied.into_iter().map(|migration| (migration.version, migration.checksum.into_owned())).collect())
}

async fn exists(connection: &mut PgConnection, table: &str) -> sqlx::Result<bool> {
    sqlx::query_scalar!(r#"select to_regclass($1) is not null as "exists!""#, table).fetch_one(connection).await
}

/// A database for one test, with the runtime's tables.
#[cfg(test)]
pub(crate) async fn migrated() -> sagamesh_testkit::TestDatabase {
    let migrate = |url: String| async move {
        migrate(&url.parse::<sqlx::postgres::PgConnectOptions>()?, &Migrator::DEFAULT).await
    };
    sagamesh_testkit::database("mesh", migrate).await.unwrap()
}

#[cfg(test)]
mod tests;
