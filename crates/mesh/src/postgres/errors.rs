//! Classifies database errors as conflicts, outages and time-outs.

use sqlx::postgres::{PgDatabaseError, PgSeverity};

/// Finds the database error in an error's chain, however deeply the application has wrapped it.
pub(crate) fn database_error(error: &anyhow::Error) -> Option<&sqlx::Error> {
    error.chain().find_map(|cause| cause.downcast_ref())
}

/// True when another transaction won a race for the same rows: a serialization failure, deadlock, unique violation or lock
/// timeout. A rerun from a fresh read resolves it.
#[must_use]
pub(crate) fn is_conflict(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    matches!(code.as_deref(), Some("40001" | "40P01" | "23505" | "55P03"))
}

/// Whether a transaction above `read committed` has met a concurrent change.
pub(crate) fn is_serialization_failure(error: &sqlx::Error) -> bool {
    has_code(error, "40001")
}

/// Whether PostgreSQL has rolled the transaction back in favour of another: a serialization failure, or a deadlock.
pub(crate) fn has_yielded(error: &sqlx::Error) -> bool {
    is_serialization_failure(error) || has_code(error, "40P01")
}

fn has_code(error: &sqlx::Error, code: &str) -> bool {
    error.as_database_error().and_then(sqlx::error::DatabaseError::code).as_deref() == Some(code)
}

/// True when a statement could not get a lock in time.
pub(crate) fn is_locked(error: &sqlx::Error) -> bool {
    has_code(error, "55P03")
}

/// True when a statement was cancelled, by the role's timeout or by an operator.
pub(crate) fn is_cancelled(error: &sqlx::Error) -> bool {
    has_code(error, "57014")
}

/// True when the role lacks a privilege.
pub(super) fn is_forbidden(error: &sqlx::Error) -> bool {
    has_code(error, "42501")
}

/// True when the server is up but has no free connection slot.
pub(super) fn is_full(error: &sqlx::Error) -> bool {
    has_code(error, "53300")
}

/// True when the error takes the whole server down, as a failed flush of its log does. The code alone does not say so.
fn is_panic(error: &dyn sqlx::error::DatabaseError) -> bool {
    error.try_downcast_ref::<PgDatabaseError>().is_some_and(|error| error.severity() == PgSeverity::Panic)
}

/// True when PostgreSQL has refused a statement's values: too few, too many, or of another type than it was prepared for.
///
/// PgBouncer gives its outages the same code. Its errors name no routine of the server, and most of them end the session.
fn is_misbound(error: &dyn sqlx::error::DatabaseError) -> bool {
    error.try_downcast_ref::<PgDatabaseError>().is_some_and(|error| {
        error.code() == "08P01" && error.severity() == PgSeverity::Error && error.routine().is_some()
    })
}

/// True when the database was unreachable or shutting down, so that the error says nothing about the work itself.
///
/// Covers the PostgreSQL error classes 08 (connection), 53 (resources) and 57P (operator intervention), session timeouts (25P03
/// and 25P04, which a suspended process hits), a read-only database (25006), and connection or pool errors. Protocol errors are
/// not outages: that is how the client reports a statement that can never be sent. Nor are values that do not fit their statement.
pub(crate) fn is_outage(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(_)
        | sqlx::Error::Tls(_)
        | sqlx::Error::PoolTimedOut
        | sqlx::Error::PoolClosed
        | sqlx::Error::WorkerCrashed => true,
        sqlx::Error::Database(database) if is_panic(database.as_ref()) => true,
        sqlx::Error::Database(database) if is_misbound(database.as_ref()) => false,
        sqlx::Error::Database(database) => database.code().is_some_and(|code| {
            let class = ["08", "53", "57P"].iter().any(|class| code.starts_with(class));
            // 53400 is a configured limit, so it is not transient.
            (class && code != "53400") || matches!(&*code, "25P03" | "25P04" | "25006")
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use sqlx::{Connection, PgConnection};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// PostgreSQL does this while it dies: it accepts the connection and sends nothing.
    #[tokio::test]
    async fn a_hang_up_on_a_new_connection_is_an_outage() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("postgres://nobody@{}/nothing", listener.local_addr().unwrap());
        let dying = tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                // Read the request first: closing with unread data would send a reset.
                connection.readable().await.unwrap();
                let _ = connection.try_read(&mut [0; 64]);
            }
        });
        let refused = PgConnection::connect(&url).await.unwrap_err();
        assert!(
            matches!(&refused, sqlx::Error::Io(io) if io.kind() == std::io::ErrorKind::UnexpectedEof),
            "{refused:?}"
        );
        assert!(is_outage(&refused), "{refused:?}");
        dying.abort();
    }

    /// The error that a stand-in sends as an `ErrorResponse`. Each of the `other` fields ends with a zero byte.
    async fn reported(severity: &str, other: &str) -> sqlx::Error {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("postgres://nobody@{}/nothing?sslmode=disable", listener.local_addr().unwrap());
        let answer = async {
            let (mut connection, _) = listener.accept().await.unwrap();
            let fields = format!("S{severity}\0V{severity}\0{other}\0");
            connection.write_u8(b'E').await.unwrap();
            connection.write_u32(u32::try_from(fields.len()).unwrap() + 4).await.unwrap();
            connection.write_all(fields.as_bytes()).await.unwrap();
            connection.read_to_end(&mut Vec::new()).await.ok();
        };
        tokio::join!(PgConnection::connect(&url), answer).0.unwrap_err()
    }

    /// SQL cannot raise a panic. The chaos sweep provokes the real one.
    #[tokio::test]
    async fn an_io_error_is_an_outage_only_when_the_server_goes_down_with_it() {
        let io_error = |severity| reported(severity, "C58030\0Mcould not fdatasync file\0");
        let panic = io_error("PANIC").await;
        let error = io_error("ERROR").await;
        assert!(has_code(&panic, "58030") && is_outage(&panic), "{panic:?}");
        assert!(has_code(&error, "58030") && !is_outage(&error), "{error:?}");
    }

    #[tokio::test]
    async fn a_protocol_violation_is_an_outage_unless_the_server_refuses_one_statement() {
        for (severity, fields, expected) in [
            ("ERROR", "C08P01\0Mbind message supplies 1 parameters\0Rexec_bind_message\0", false),
            ("FATAL", "C08P01\0Minvalid frontend message type 0\0RSocketBackend\0", true),
            ("FATAL", "C08P01\0Mserver conn crashed?\0", true),
            ("ERROR", "C08P01\0Mno more connections allowed\0", true),
        ] {
            let error = reported(severity, fields).await;
            assert!(has_code(&error, "08P01"), "{error:?}");
            assert_eq!(is_outage(&error), expected, "{error:?}");
        }
    }

    #[test]
    fn a_statement_that_can_never_be_sent_is_no_outage() {
        let never = sqlx::Error::Protocol("query string too large".to_owned());
        assert!(!is_outage(&never));
    }
}
