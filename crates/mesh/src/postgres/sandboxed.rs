//! Keeps a process in a sandbox away from every database but the sandbox's.

use std::sync::LazyLock;

use capture::protocol::SANDBOX_DATABASE_VARIABLE;
use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;

static OWN: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(SANDBOX_DATABASE_VARIABLE).ok());

/// Fails if this process is in a sandbox, and `connection` leads to another database. Outside a sandbox it asks nothing.
pub(crate) async fn check(connection: &mut PgConnection) -> sqlx::Result<()> {
    let Some(own) = OWN.as_deref() else { return Ok(()) };
    let found = sqlx::query_scalar!(r#"select current_database()::text as "name!""#).fetch_one(connection).await?;
    require_own(own, &found)
}

/// The same before a connection is opened. A sandbox's own network does not reach another database, so a wait for it would not end.
pub(crate) fn check_address(options: &PgConnectOptions) -> sqlx::Result<()> {
    match (OWN.as_deref(), options.get_database()) {
        (Some(own), Some(found)) => require_own(own, found),
        _ => Ok(()),
    }
}

fn require_own(own: &str, found: &str) -> sqlx::Result<()> {
    if found == own {
        return Ok(());
    }
    let why = format!(
        "this is a sandbox, but the program is connected to the database {found}: let it take its database's address from \
         MESH_DATABASE_URL when that is set"
    );
    Err(sqlx::Error::Configuration(why.into()))
}
