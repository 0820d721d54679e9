//! The isolation level that the application has chosen for its transactions.

use std::fmt;

use sqlx::PgConnection;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    /// The default of the server, the database, the role or the connection. PostgreSQL runs `read uncommitted` as `read committed`.
    pub(crate) async fn of_session(connection: &mut PgConnection) -> sqlx::Result<Self> {
        let select = sqlx::query_scalar!(r#"select current_setting('default_transaction_isolation') as "level!""#);
        Ok(match select.fetch_one(connection).await?.as_str() {
            "serializable" => Self::Serializable,
            "repeatable read" => Self::RepeatableRead,
            _ => Self::ReadCommitted,
        })
    }
}

impl fmt::Display for Isolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReadCommitted => "read committed",
            Self::RepeatableRead => "repeatable read",
            Self::Serializable => "serializable",
        })
    }
}
