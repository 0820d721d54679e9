use sqlx::{Connection, PgConnection};
use tokio::net::TcpListener;

use super::*;

#[test]
fn a_cause_is_told_once() {
    let error = anyhow::Error::from(sqlx::Error::Io(std::io::Error::other("no route"))).context("a migration failed");
    assert_eq!(describe(&*error), "a migration failed: error communicating with database: no route");
}

/// As PostgreSQL does while it dies: it takes the connection and says nothing.
#[tokio::test]
async fn a_server_that_hangs_up_on_a_new_connection_is_away() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://nobody@{}/nothing", listener.local_addr().unwrap());
    let dying = tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            // It reads the question first: unread, it would be a reset.
            connection.readable().await.unwrap();
            let _ = connection.try_read(&mut [0; 64]);
        }
    });
    let refused = PgConnection::connect(&url).await.unwrap_err();
    assert!(matches!(&refused, sqlx::Error::Io(io) if io.kind() == std::io::ErrorKind::UnexpectedEof), "{refused:?}");
    assert!(is_outage(&refused), "{refused:?}");
    dying.abort();
}

#[test]
fn a_statement_that_can_never_be_sent_is_no_outage() {
    let never = sqlx::Error::Protocol("query string too large".to_owned());
    assert!(!is_outage(&never));
}
