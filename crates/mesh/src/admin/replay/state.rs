//! Exports and imports a service's state for one flow: its requests, rows, calls and sagas, and what its `Replay` adds.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Context;
use capture::StoredEvent;
use capture::state::Sections;
use envelope::json::Json;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sqlx::PgPool;
use uuid::Uuid;

use super::tables::{self, Restorer, Table};
use super::{calls, records, requests, sagas};
use crate::base::context::ServiceContext;
use crate::handler::replayable::ErasedReplay;
use crate::handler::saga::outline::SagaOutline;
use crate::http::secrets::DeclaredSecrets;

/// The kinds of state that a service has, besides its recorded requests.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) own: Option<Arc<dyn ErasedReplay>>,
    pub(crate) tables: Vec<Table>,
    pub(crate) restorer: Restorer,
    pub(crate) sagas: Vec<SagaOutline>,
    pub(crate) makes_calls: bool,
    /// By the name of the operation.
    pub(crate) secrets: HashMap<&'static str, DeclaredSecrets>,
}

impl State {
    pub(super) fn is_empty(&self) -> bool {
        self.own.is_none() && self.tables.is_empty() && self.sagas.is_empty() && !self.makes_calls
    }

    /// Also returns why tables are incomplete. Such a table costs only its own rows.
    pub(super) async fn export(
        &self,
        pool: &PgPool,
        context: &ServiceContext,
        flow: &[StoredEvent],
    ) -> anyhow::Result<(Option<Value>, Vec<String>)> {
        let mut sections = Sections::default();
        let mut lacks = Vec::new();
        sections.failures = encode(&records::failures(pool, context.name, flow).await?)?;
        let requests = requests::export(pool, context.name, flow, &self.secrets).await?;
        sections.requests = encode(&requests)?;
        if !self.tables.is_empty() {
            let bodies = flow.iter().filter_map(|event| Json::parse(&event.raw().body).ok());
            let documents = bodies.chain(sections.requests.iter().map(capture::state::to_json));
            let documents = documents.map(|json| json.to_string()).collect();
            let of_requests = requests.iter().map(|request| request.event_id);
            let events: Vec<Uuid> = flow.iter().map(StoredEvent::occurrence).chain(of_requests).collect();
            let mut tables = tables::export(pool, &self.tables, &events, documents, context.clock.now()).await?;
            sections.tables = encode(&tables)?;
            lacks.extend(tables.iter_mut().filter_map(|table| table.lack.take()));
        }
        if self.makes_calls {
            sections.calls = encode(&calls::export(pool, flow).await?)?;
        }
        if !self.sagas.is_empty() {
            sections.sagas = encode(&sagas::export(pool, &self.sagas, flow).await?)?;
        }
        if let Some(own) = self.own.as_ref().filter(|_| !flow.is_empty()) {
            let mut transaction = pool.begin_with("begin read only").await?;
            let exported = own.export(&mut transaction, flow).await;
            transaction.rollback().await?;
            sections.own = exported?;
        }
        Ok((sections.into_state(), lacks))
    }

    pub(super) async fn import(&self, pool: &PgPool, exported: Value) -> anyhow::Result<()> {
        let sections = Sections::of(Some(exported));
        requests::import(pool, decode(sections.requests, "requests")?).await?;
        let past: Vec<Uuid> = decode(sections.past, "past events")?;
        self.restorer.import(pool, &self.tables, decode(sections.tables, "rows")?, &past).await?;
        calls::import(pool, decode(sections.calls, "calls")?).await?;
        sagas::import(pool, &self.sagas, decode(sections.sagas, "saga states")?).await?;
        if let Some(exported) = sections.own {
            let own = self.own.as_ref().context("the service does not implement sagamesh::Replay")?;
            let mut transaction = pool.begin().await?;
            own.import(&mut transaction, exported).await?;
            transaction.commit().await?;
        }
        Ok(())
    }
}

fn encode(items: &[impl Serialize]) -> serde_json::Result<Vec<Value>> {
    items.iter().map(serde_json::to_value).collect()
}

fn decode<T: DeserializeOwned>(items: Vec<Value>, what: &str) -> anyhow::Result<Vec<T>> {
    serde_json::from_value(items.into()).with_context(|| format!("the captured {what} cannot be read"))
}
