//! Runs a recorded request again in a replay, when its operation or its route is in a program on a library.

mod route;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use capture::StoredEvent;
use capture::protocol::REFUSED;
use envelope::FlowContext;

use crate::base::context::ServiceContext;
use crate::base::patience;
use crate::handler::replayable::Redo;
use crate::http::record::Record;
use crate::sidecar::handler::library::{Endpoint, JSON, Program, RemoteOperation};
pub(crate) use route::RouteRecord;

const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// The operations of a program, and its recorded publishers.
#[derive(Clone)]
pub(crate) struct RemoteOperations {
    pub(crate) program: Arc<dyn Program>,
    pub(crate) operations: Vec<RemoteOperation>,
    pub(crate) recorded_publishers: Vec<String>,
}

impl RemoteOperations {
    /// Posts the request that published `event`. `mesh.claim_request` takes the ticket for the id of its first event.
    pub(crate) async fn rerun(
        &self,
        service: &ServiceContext,
        record: &Record,
        event: &StoredEvent,
    ) -> anyhow::Result<Redo> {
        let Some(operation) = self.operations.iter().find(|operation| operation.name == event.emitter()) else {
            return Ok(Redo::Unknown);
        };
        let request = record.to_rerun(&FlowContext::of(event.metadata()), event.occurrence())?;
        let endpoint = Endpoint::new(&self.program, "operations", operation.name, ANSWER_WITHIN);
        let answer = endpoint.post(JSON, event.occurrence(), request, None).await.map_err(|it| anyhow!("{it}"))?;
        service.wake.events_committed();
        match (answer.body, answer.status) {
            (Ok(_), _) => Ok(Redo::Done),
            (Err(failure), 400..500) => Err(anyhow!("{failure}").context(REFUSED)),
            (Err(failure), _) => Err(anyhow!("{failure}")),
        }
    }

    /// Sends the request in which a named publisher published `event` to the application's own route.
    pub(crate) async fn rerun_route(
        &self,
        service: &ServiceContext,
        record: &RouteRecord,
        event: &StoredEvent,
    ) -> anyhow::Result<Redo> {
        if !self.recorded_publishers.iter().any(|name| name == event.emitter()) {
            return Ok(Redo::Unknown);
        }
        let request = record.to_request(event.emitter(), &FlowContext::of(event.metadata()), event.occurrence())?;
        let answer = tokio::time::timeout(patience::limit(ANSWER_WITHIN), self.program.request(request)).await;
        let (status, excerpt) = answer.with_context(|| format!("the route took longer than {ANSWER_WITHIN:?}"))??;
        service.wake.events_committed();
        let failure = || anyhow!("the route answered {status}{}{excerpt}", if excerpt.is_empty() { "" } else { ": " });
        match status {
            // A form is answered with a redirect.
            200..300 | 302 | 303 => Ok(Redo::Done),
            // The application wants the credentials, which are never recorded.
            401 | 403 => Ok(Redo::Unknown),
            _ if status < 500 => Err(failure().context(REFUSED)),
            _ => Err(failure()),
        }
    }
}
