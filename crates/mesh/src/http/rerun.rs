//! Runs a recorded request again in a replay, under the ids and the context of its captured event.

use std::sync::Arc;

use anyhow::Context;
use axum::Router;
use axum::http::StatusCode;
use axum::response::Response;
use capture::StoredEvent;
use envelope::FlowContext;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use super::Problem;
use super::call::{Call, undo};
use super::erased::Invocation;
use super::record::Record;
use crate::base::sharing::HandlerTime;
use crate::{Mesh, Redo, Tx};

/// The extension of a request that a replay runs again. No client can set it.
///
/// Such a request has none of its original headers. A middleware that authenticates callers should let it pass when
/// `request.extensions().get::<Rerun>().is_some()`.
#[derive(Debug, Clone)]
pub struct Rerun(Arc<StoredEvent>);

impl Rerun {
    /// Sends the request that published `event` to the service's routes. The error of a refused request is its [`Problem`].
    pub(crate) async fn send(routes: &Router, record: &Record, event: &StoredEvent) -> anyhow::Result<Redo> {
        let mut request = record.to_request().with_context(|| format!("{:?} is not a route", record.route))?;
        request.extensions_mut().insert(Self(Arc::new(event.clone())));
        let Ok(mut response) = TowerToHyperService::new(routes.clone()).call(request).await;
        match (response.status(), response.extensions_mut().remove::<Problem>()) {
            (status, None) if status.is_success() => Ok(Redo::Done),
            // A middleware wants the credentials, which are never recorded.
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Ok(Redo::Unknown),
            (_, Some(problem)) => Err(problem.into()),
            (status, None) => anyhow::bail!("{} got {status}", record.route),
        }
    }

    pub(super) async fn execute(
        &self,
        name: &'static str,
        invocation: Box<dyn Invocation>,
        mesh: &Mesh,
    ) -> Result<Response, Problem> {
        let context = FlowContext::of(self.0.metadata());
        let root_id = self.0.occurrence();
        let call = Call {
            name,
            invocation,
            context,
            root_id,
            claim: None,
            record: None,
            handler_time: HandlerTime::default(),
        };
        let mut tx = Tx::begin_redo(&mesh.database, mesh.context(), &self.0).await?;
        if let Err(problem) = call.execute(&mut tx, None).await {
            undo(tx).await;
            return Err(problem);
        }
        tx.commit().await?;
        Ok(Response::default())
    }
}
