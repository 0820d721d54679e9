//! Runs a recorded request again in a replay, when its operation is in a program on a library.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use envelope::FlowContext;
use replay::StoredEvent;
use replay::protocol::REFUSED;

use super::record::Record;
use crate::base::context::ServiceContext;
use crate::handler::remote::library::{Endpoint, JSON, Program, RemoteOperation};
use crate::handler::replayable::Redo;

const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// The operations of a program.
#[derive(Clone)]
pub(crate) struct RemoteOperations {
    pub(crate) program: Arc<dyn Program>,
    pub(crate) operations: Vec<RemoteOperation>,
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
}
