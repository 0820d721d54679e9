//! The route of an operation: validates a request, and hands it to a transaction.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams, Request, State};
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use futures_util::FutureExt;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::backlog::Backlog;
use super::call::Call;
use super::erased::ErasedOperation;
use super::idempotency::{Caller, Claim, Key};
use super::operation::Operation;
use super::record::Record;
use super::secrets::{Input, Redacted};
use super::shared::{self, Member};
use super::wait::{self, Wait, Waiters};
use super::{Problem, RequestHead, Rerun, body, grouping, transaction};
use crate::Mesh;
use crate::base::gathering::Gathering;
use crate::base::queue::Overloaded;
use crate::base::sharing::HandlerTime;

/// The state that all requests to one route share.
struct Route {
    operation: Arc<dyn ErasedOperation>,
    backlog: Backlog,
    gathering: Gathering<Member>,
    waiters: Arc<Waiters>,
}

impl Route {
    fn is_backlogged(self: &Arc<Self>, mesh: &Mesh) -> bool {
        if self.backlog.begin_check(Instant::now()) {
            tokio::spawn(check_backlog(Arc::clone(self), mesh.clone()));
        }
        self.backlog.is_present(Instant::now())
    }
}

/// A route that runs `operation` on `POST`.
pub fn post<O: Operation>(operation: O) -> MethodRouter<Mesh> {
    route(MethodFilter::POST, Arc::new(operation))
}

/// A route that runs `operation` on `PUT`.
pub fn put<O: Operation>(operation: O) -> MethodRouter<Mesh> {
    route(MethodFilter::PUT, Arc::new(operation))
}

fn route(method: MethodFilter, operation: Arc<dyn ErasedOperation>) -> MethodRouter<Mesh> {
    let route = Arc::new(Route {
        operation,
        backlog: Backlog::default(),
        gathering: Gathering::new(shared::GROUP_MAX),
        waiters: Waiters::new(),
    });
    on(method, move |State(mesh): State<Mesh>, request: Request| accept(Arc::clone(&route), mesh, request))
}

async fn accept(route: Arc<Route>, mesh: Mesh, request: Request) -> Result<Response, Problem> {
    let declared = route.operation.declaration();
    let (mut parts, body) = request.into_parts();
    let parse_body = Arc::clone(&route.operation).parse_path(&mut parts).await?;
    // Whatever this could reject, the path has rejected.
    let raw = RawPathParams::from_request_parts(&mut parts, &()).await.map_err(Problem::internal)?;
    // Read the body first, so that a refusal leaves the connection usable.
    let bytes = body::read(body).await?;
    if let Some(rerun) = parts.extensions.get::<Rerun>() {
        let invocation = parse_body(&parts.headers, &bytes)?.value;
        // Boxed, so that the future of an ordinary request stays small.
        return Box::pin(rerun.execute(declared.name, invocation, &mesh)).await;
    }
    if route.is_backlogged(&mesh) {
        return Err(Overloaded.into());
    }
    let head = RequestHead(parts);
    let context = route.operation.context(&head)?;
    let parts = head.parts();
    let wait = Wait::of(&parts.headers, declared.wait, &context);
    let key = Key::from_headers(&parts.headers)?;
    let body = parse_body(&parts.headers, &bytes)?;
    let parameters = raw.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let input = Input { path: parameters, body: bytes[..].into() };
    let keyed = key.map(|key| (key, body.json.to_string()));
    let redacted =
        Redacted::of(&input, body.json, declared.secret_fields, declared.personal).map_err(Problem::internal)?;
    let claim = match keyed {
        Some((key, canonical)) => {
            let caller = Caller { parts, context: &context, name: route.operation.user(&head)? };
            Some(Claim::new(declared.name, key, caller, (&input.path, &canonical), redacted.as_ref()))
        }
        None => None,
    };
    let recorded = redacted.as_ref().map_or(&input, |redacted| &redacted.input);
    let record = (declared.is_recorded && mesh.records_requests).then(|| Record::encode(parts, recorded));
    let record = record.transpose().map_err(Problem::internal)?;
    let root_id = mesh.context().clock.draw_id();
    let handler_time = HandlerTime::default();
    let call = Call { name: declared.name, invocation: body.value, context, claim, record, root_id, handler_time };
    let owned = (Arc::clone(&route), mesh.clone());
    let departure = CancellationToken::new();
    let _client = departure.clone().drop_guard();
    let settle = async move {
        let (route, mesh) = owned;
        if declared.shares_transactions && !mesh.context().runs_alone.contains(declared.name) {
            grouping::submit(&route.gathering, &mesh, call, &departure).await
        } else {
            transaction::submit(&mesh, &call, &departure).await
        }
    };
    // The server drops a handler when its client disconnects. A transaction must not be dropped half-way, least of all
    // during BEGIN or COMMIT, so it has a task of its own, which a drain waits for.
    let usual = mesh.tasks().spawn(settle.in_current_span()).await.map_err(Problem::internal)?;
    let usual = usual.map_err(|problem| problem.masking(&values_of(&raw, &bytes)))?;
    Ok(wait::respond(&route.operation, &route.waiters, &mesh, wait, usual).await)
}

/// The parameters of a request's path, and then its body, as JSON.
fn values_of(path: &RawPathParams, body: &[u8]) -> Vec<u8> {
    let parameters: serde_json::Value = path.iter().map(|(_, value)| value).collect();
    [parameters.to_string().as_bytes(), body].concat()
}

async fn check_backlog(route: Arc<Route>, mesh: Mesh) {
    // Catch panics, or the backlog would never be checked again.
    let answer =
        AssertUnwindSafe(mesh.context().links.bound(route.operation.is_backlogged(mesh.pool()))).catch_unwind().await;
    if let Ok(Err(error)) = &answer {
        tracing::warn!(operation = route.operation.declaration().name, %error, "the backlog is unknown; requests are admitted");
    }
    route.backlog.checked(Instant::now(), matches!(answer, Ok(Ok(true))));
}
