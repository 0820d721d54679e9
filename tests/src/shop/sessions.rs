//! Simulates another client that exhausts a database server's connections.

use std::borrow::Cow;

use anyhow::{Context, Result};
use sqlx::error::DatabaseError;
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, Connection, PgConnection};

use super::{Servers, Service};

/// The `application_name` of that client's sessions.
const STRANGER: &str = "somebody else";
/// PostgreSQL's code for "too many clients already".
const TOO_MANY: &str = "53300";
/// Far more sessions than any server of a shop allows.
const SESSIONS_MAX: usize = 1_000;

/// All the remaining sessions of a server. Dropping this closes them eventually; [`end`](Sessions::end) waits until they are
/// closed.
#[derive(Debug)]
pub struct Sessions(Vec<PgConnection>);

impl Servers {
    /// Occupies every session on a service's server, and terminates the service's own. The service keeps only those that it
    /// reopens first.
    ///
    /// # Errors
    /// When the server does not answer.
    pub async fn use_up_sessions(&self, service: Service) -> Result<Sessions> {
        let url = self.postgres(service)?.url_for(service.name(), service.name());
        let options: PgConnectOptions = url.parse()?;
        let options = options.application_name(STRANGER);
        let mut sessions = Sessions(Vec::new());
        sessions.take_the_rest(&options).await?;
        let end_others = format!(
            "select pg_terminate_backend(pid) from pg_stat_activity
             where usename <> current_user and application_name <> '{STRANGER}'"
        );
        self.execute(service, end_others).await?;
        sessions.take_the_rest(&options).await?;
        Ok(sessions)
    }
}

impl Sessions {
    async fn take_the_rest(&mut self, options: &PgConnectOptions) -> Result<()> {
        while self.0.len() < SESSIONS_MAX {
            match options.connect().await {
                Ok(session) => self.0.push(session),
                Err(error) if code(&error).is_some_and(|code| code == TOO_MANY) => break,
                Err(error) => return Err(error).context("take another session"),
            }
        }
        Ok(())
    }

    /// Closes all sessions.
    pub async fn end(self) {
        for session in self.0 {
            // An error means that the server has already closed the session.
            let _ = session.close().await;
        }
    }
}

fn code(error: &sqlx::Error) -> Option<String> {
    error.as_database_error().and_then(DatabaseError::code).map(Cow::into_owned)
}
