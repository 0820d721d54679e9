//! The step of a start that stores the service's declarations. It is not ready, and delivers nothing, before this ends.

mod constraints;

use std::time::Duration;

use envelope::EventType;
use serde_json::{Value, json};
use sqlx::{ConnectOptions, Connection, PgConnection};

use super::errors::{database_error, is_forbidden};
use super::pools::retry_during_outage;
use super::schema::declared;
use crate::base::config::DatabaseUrl;
use crate::base::context::ServiceContext;
use crate::base::errors::describe;
use crate::base::lifecycle::{Check, Readiness};

/// The server ends a try that waits for a lock or stands still, so that abandoned tries neither pile up nor block other replicas.
const BEGIN: &str = "begin isolation level read committed; set local lock_timeout = '5s'; \
                     set local idle_in_transaction_session_timeout = '5s'";

const RETRY_EVERY: Duration = Duration::from_secs(1);

/// A row of `mesh.declared_event`.
#[derive(Debug, Clone, serde::Serialize)]
pub struct DeclaredEvent {
    event_type: String,
    emitters: Vec<String>,
    schema: Option<Value>,
}

impl DeclaredEvent {
    /// One major version of an event. Without a JSON Schema, its bodies are not checked.
    #[must_use]
    pub fn new(event_type: &EventType, emitters: &[&str], schema: Option<&Value>) -> Self {
        let emitters = emitters.iter().map(ToString::to_string).collect();
        Self { event_type: event_type.to_string(), emitters, schema: schema.map(constraints::of) }
    }
}

/// With `None`, the service may publish anything.
#[derive(Clone)]
pub(crate) struct DeclaredEvents(pub(crate) Option<Vec<DeclaredEvent>>);

impl DeclaredEvents {
    /// Tries until they are stored. Only a role that may not store them goes on without, since it may predate their tables.
    pub(crate) async fn store(&self, url: &DatabaseUrl, context: &ServiceContext, readiness: &Readiness) {
        while let Err(error) = retry_during_outage(context, || self.try_to_store(url, context)).await {
            let why = describe(&*error);
            if database_error(&error).is_some_and(is_forbidden) {
                tracing::warn!(
                    error = why,
                    "the declarations are not stored, so mesh.publish does not check events against them"
                );
                break;
            }
            readiness.fails(Check::Schema, format!("the declarations cannot be stored in mesh.declared_event: {why}"));
            tokio::time::sleep(RETRY_EVERY).await;
        }
        readiness.holds(Check::Schema);
    }

    async fn try_to_store(&self, url: &DatabaseUrl, context: &ServiceContext) -> anyhow::Result<()> {
        let mut connection = url.plain_options(&format!("{} declare", context.name)).connect().await?;
        let mut transaction = connection.begin_with(BEGIN).await?;
        self.record(&mut transaction).await?;
        transaction.commit().await?;
        Ok(connection.close().await?)
    }

    pub(crate) async fn record(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        declared::record(connection, self.0.as_ref().map(|events| json!(events)).as_ref()).await
    }
}
