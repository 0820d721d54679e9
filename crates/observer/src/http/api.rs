//! The JSON API under `/api/v1`, and its OpenAPI document.

use axum::body::Bytes;
use axum::extract::{Path, RawQuery, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{HeaderMap, Uri};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::de::DeserializeOwned;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Content, Ref, ResponseBuilder, Server};
use utoipa::{Modify, OpenApi};

use super::live;
use crate::access::Caller;
use crate::error::Error;
use crate::prefix::PathPrefix;
use crate::query::{DeadFilter, FlowFilter, Paging, parameter, parse};
use crate::state::Observer;
use crate::view::{
    ActChoices, ActConfirmation, ActOperation, ActRequest, Action, ActionRequest, DeadLetterDetail, DeadLetters,
    DeclaredEvent, DeclaredEvents, FlowList, Graph, Lookup, Operation, Overview, PauseRequest, Preview, PreviewRequest,
    Problem, Services, Status, SubscriberState, TimelinePage,
};

type Reply<T> = Result<Json<T>, Error>;
type Who = Extension<Caller>;

#[derive(OpenApi)]
#[openapi(
    info(title = "Sagamesh observer", description = "The flows, services and dead letters of a mesh. Errors are RFC 9457 problems, and a 400 names its parameter. To get the next page of a list, pass its `next_cursor` as `cursor`."),
    paths(
        status, summary, flows, flow, capture, lookup, graph, services, dead, dead_letter, preview, redrive, discard,
        operation, subscriber, set_paused, act_choices, preview_acts, act_operation, apply_acts, events, event,
        live::live
    ),
    components(schemas(Problem)),
    security((), ("token" = [])),
    modifiers(&Shared)
)]
struct Document;

/// Adds what all operations have in common.
struct Shared;

impl Modify for Shared {
    fn modify(&self, document: &mut utoipa::openapi::OpenApi) {
        let token = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
        document.components.get_or_insert_default().add_security_scheme("token", token);
        let problem = ResponseBuilder::new()
            .description("400, 401, 403, 404, 409 or 503")
            .content("application/problem+json", Content::new(Some(Ref::from_schema_name("Problem"))))
            .build();
        for operation in document.paths.paths.values_mut().flat_map(|path| path.get.iter_mut().chain(&mut path.post)) {
            operation.tags = None;
            operation.responses.responses.insert("default".to_owned(), problem.clone().into());
        }
    }
}

pub(super) fn router() -> Router<Observer> {
    Router::new()
        .route("/openapi.json", get(document))
        .route("/status", get(status))
        .route("/summary", get(summary))
        .route("/flows", get(flows))
        .route("/flows/{id}", get(flow))
        .route("/flows/{id}/capture", get(capture))
        .route("/flows/{id}/acts", get(act_choices))
        .route("/acts", post(preview_acts))
        .route("/acts/{id}", get(act_operation).post(apply_acts))
        .route("/lookup", get(lookup))
        .route("/events", get(events))
        .route("/events/{event}", get(event))
        .route("/graph", get(graph))
        .route("/services", get(services))
        .route("/subscribers/{service}/{name}", get(subscriber).post(set_paused))
        .route("/dead", get(dead))
        .route("/dead/{service}/{id}", get(dead_letter))
        .route("/dead/preview", post(preview))
        .route("/dead/redrive", post(redrive))
        .route("/dead/discard", post(discard))
        .route("/operations/{service}/{id}", get(operation))
        .route("/live", get(live::live))
        .fallback(async |uri: Uri| Error::NotFound(format!("there is no route /api/v1{}", uri.path())))
}

async fn document(Extension(prefix): Extension<PathPrefix>) -> Json<utoipa::openapi::OpenApi> {
    let mut document = Document::openapi();
    document.servers = Some(vec![Server::new(format!("{}/api/v1", prefix.as_str()))]);
    Json(document)
}

/// Returns how current the read model is
#[utoipa::path(get, path = "/status", responses((status = OK, description = "The status", body = Status)))]
async fn status(State(observer): State<Observer>) -> Json<Status> {
    Json(observer.status())
}

/// Returns counts, the last hour and the services
#[utoipa::path(get, path = "/summary", responses((status = OK, description = "The overview", body = Overview)))]
async fn summary(State(observer): State<Observer>) -> Reply<Overview> {
    observer.overview().await.map(Json)
}

/// Lists flows, newest first
#[utoipa::path(get, path = "/flows", params(FlowFilter),
    responses((status = OK, description = "One page", body = FlowList)))]
async fn flows(State(observer): State<Observer>, caller: Who, RawQuery(query): RawQuery) -> Reply<FlowList> {
    observer.flow_list(&caller, &FlowFilter::parse(&query.unwrap_or_default())?).await.map(Json)
}

/// Returns a flow's state, why it has not finished, and a page of its timeline
#[utoipa::path(get, path = "/flows/{id}",
    params(
        ("id" = String, Path, description = "The flow's id, or the key that it started from"),
        ("cursor" = Option<String>, Query, description = "A cursor of another page of the timeline"),
        ("event" = Option<uuid::Uuid>, Query, description = "Without a cursor: an event that the page is to have"),
        ("limit" = Option<u32>, Query, description = "The messages on a page: at most, and by default, 1,000"),
        ("elsewhere" = Option<String>, Query, description = "The `elsewhere_cursor` of another reply"),
    ),
    responses((status = OK, description = "The flow", body = TimelinePage)))]
async fn flow(
    State(observer): State<Observer>,
    caller: Who,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> Reply<TimelinePage> {
    observer.timeline(&caller, &id, &Paging::parse(&query.unwrap_or_default())?).await.map(Json)
}

/// Captures a flow for `meshctl replay`, with pseudonyms for personal fields
#[utoipa::path(get, path = "/flows/{id}/capture",
    params(("id" = String, Path, description = "The flow's id, or the key that it started from")),
    responses((status = OK, description = "The file", content_type = "application/jsonl", body = String)))]
async fn capture(State(observer): State<Observer>, Path(id): Path<String>) -> Result<impl IntoResponse, Error> {
    let (flow_id, file) = observer.capture(&id).await?;
    let disposition = format!("attachment; filename=\"flow-{flow_id}.jsonl\"");
    Ok(([(CONTENT_TYPE, "application/jsonl".to_owned()), (CONTENT_DISPOSITION, disposition)], file))
}

/// Finds the flows of an id or a key
#[utoipa::path(get, path = "/lookup", params(("q" = String, Query, description = "A flow id, an event id or a key")),
    responses((status = OK, description = "The matches", body = Lookup)))]
async fn lookup(State(observer): State<Observer>, caller: Who, RawQuery(query): RawQuery) -> Reply<Lookup> {
    let text = parameter(&query.unwrap_or_default(), "q")?.unwrap_or_default();
    observer.lookup(&caller, &text).await.map(Json)
}

/// Lists the event types
#[utoipa::path(get, path = "/events", responses((status = OK, description = "The events", body = DeclaredEvents)))]
async fn events(State(observer): State<Observer>) -> Reply<DeclaredEvents> {
    observer.declared_events().await.map(Json)
}

/// Returns an event's publisher, and the fields and subscribers of each version
#[utoipa::path(get, path = "/events/{event}", params(("event" = String, Path, description = "`<domain>.<event>`")),
    responses((status = OK, description = "The event", body = DeclaredEvent)))]
async fn event(State(observer): State<Observer>, Path(name): Path<String>) -> Reply<DeclaredEvent> {
    observer.declared_event(&name).await.map(Json)
}

/// Returns who publishes and who subscribes, with rates and failures
#[utoipa::path(get, path = "/graph", responses((status = OK, description = "The graph", body = Graph)))]
async fn graph(State(observer): State<Observer>) -> Reply<Graph> {
    observer.graph().await.map(Json)
}

/// Lists the services and their instances
#[utoipa::path(get, path = "/services", responses((status = OK, description = "The services", body = Services)))]
async fn services(State(observer): State<Observer>) -> Json<Services> {
    Json(observer.services_with_pauses().await)
}

/// Returns whether a subscriber is running, paused or being rebuilt
#[utoipa::path(get, path = "/subscribers/{service}/{name}", params(("service" = String, Path), ("name" = String, Path)),
    responses((status = OK, description = "The subscriber", body = SubscriberState)))]
async fn subscriber(
    State(observer): State<Observer>,
    Path((service, name)): Path<(String, String)>,
) -> Reply<SubscriberState> {
    observer.subscriber(&service, &name).await.map(Json)
}

/// Pauses or resumes a subscriber; for operators
#[utoipa::path(post, path = "/subscribers/{service}/{name}", params(("service" = String, Path), ("name" = String, Path)),
    request_body = PauseRequest, responses((status = OK, description = "The subscriber", body = SubscriberState)))]
async fn set_paused(
    State(observer): State<Observer>,
    caller: Who,
    Path((service, name)): Path<(String, String)>,
    headers: HeaderMap,
    body: Bytes,
) -> Reply<SubscriberState> {
    observer.set_paused(&caller, &service, &name, &request(&caller, &headers, &body)?).await.map(Json)
}

/// Lists dead letters, grouped by error
#[utoipa::path(get, path = "/dead", params(DeadFilter),
    responses((status = OK, description = "The groups", body = DeadLetters)))]
async fn dead(State(observer): State<Observer>, caller: Who, RawQuery(query): RawQuery) -> Reply<DeadLetters> {
    observer.dead(&caller, &DeadFilter::parse(&query.unwrap_or_default())?).await.map(Json)
}

/// Returns a dead letter with its attempts and its message
#[utoipa::path(get, path = "/dead/{service}/{id}", params(("service" = String, Path), ("id" = i64, Path)),
    responses((status = OK, description = "The dead letter", body = DeadLetterDetail)))]
async fn dead_letter(
    State(observer): State<Observer>,
    caller: Who,
    Path((service, id)): Path<(String, String)>,
) -> Reply<DeadLetterDetail> {
    observer.dead_letter(&caller, &service, parse("id", &id)?).await.map(Json)
}

/// Previews a redrive or a discard; for operators
#[utoipa::path(post, path = "/dead/preview", request_body = PreviewRequest,
    responses((status = OK, description = "What it would do", body = Preview)))]
async fn preview(State(observer): State<Observer>, caller: Who, headers: HeaderMap, body: Bytes) -> Reply<Preview> {
    observer.preview(&caller, &request(&caller, &headers, &body)?).await.map(Json)
}

/// Starts a previewed redrive; for operators
#[utoipa::path(post, path = "/dead/redrive", request_body = ActionRequest,
    responses((status = OK, description = "The operation", body = Operation)))]
async fn redrive(State(observer): State<Observer>, caller: Who, headers: HeaderMap, body: Bytes) -> Reply<Operation> {
    observer.act(&caller, Action::Redrive, &request(&caller, &headers, &body)?).await.map(Json)
}

/// Starts a previewed discard; for operators
#[utoipa::path(post, path = "/dead/discard", request_body = ActionRequest,
    responses((status = OK, description = "The operation", body = Operation)))]
async fn discard(State(observer): State<Observer>, caller: Who, headers: HeaderMap, body: Bytes) -> Reply<Operation> {
    observer.act(&caller, Action::Discard, &request(&caller, &headers, &body)?).await.map(Json)
}

/// Returns the progress of a redrive or a discard; for operators
#[utoipa::path(get, path = "/operations/{service}/{id}", params(("service" = String, Path), ("id" = uuid::Uuid, Path)),
    responses((status = OK, description = "The operation", body = Operation)))]
async fn operation(
    State(observer): State<Observer>,
    caller: Who,
    Path((service, id)): Path<(String, String)>,
) -> Reply<Operation> {
    observer.operation(&caller, &service, parse("id", &id)?).await.map(Json)
}

/// Returns the acts that are possible on a flow; for operators
#[utoipa::path(get, path = "/flows/{id}/acts",
    params(("id" = String, Path, description = "The flow's id, or the key that it started from")),
    responses((status = OK, description = "The choices", body = ActChoices)))]
async fn act_choices(State(observer): State<Observer>, caller: Who, Path(id): Path<String>) -> Reply<ActChoices> {
    observer.act_choices(&caller, Some(&id), None).await.map(Json)
}

/// Previews an act on one flow or on many; for operators
#[utoipa::path(post, path = "/acts", request_body = ActRequest,
    responses((status = OK, description = "What it would do", body = ActOperation)))]
async fn preview_acts(
    State(observer): State<Observer>,
    caller: Who,
    headers: HeaderMap,
    body: Bytes,
) -> Reply<ActOperation> {
    observer.preview_acts(&caller, &request(&caller, &headers, &body)?).await.map(Json)
}

/// Returns a preview, or the progress of its acts; for operators
#[utoipa::path(get, path = "/acts/{id}", params(("id" = uuid::Uuid, Path)),
    responses((status = OK, description = "The acts", body = ActOperation)))]
async fn act_operation(State(observer): State<Observer>, caller: Who, Path(id): Path<String>) -> Reply<ActOperation> {
    observer.act_operation(&caller, parse("id", &id)?).map(Json)
}

/// Starts to apply the acts of a preview; for operators
#[utoipa::path(post, path = "/acts/{id}", params(("id" = uuid::Uuid, Path)), request_body = ActConfirmation,
    responses((status = OK, description = "The acts", body = ActOperation)))]
async fn apply_acts(
    State(observer): State<Observer>,
    caller: Who,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Reply<ActOperation> {
    let confirmation = request(&caller, &headers, &body)?;
    observer.apply_acts(&caller, parse("id", &id)?, &confirmation).map(Json)
}

/// Reads the body of an operator's request. A viewer gets 403 whatever the body is.
fn request<T: DeserializeOwned>(caller: &Caller, headers: &HeaderMap, body: &[u8]) -> Result<T, Error> {
    caller.require_operator()?;
    // Another site's form cannot send this type, even from a browser that sends no `Origin`.
    if !headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/json")) {
        return Err(Error::invalid("Content-Type", "it has to be application/json"));
    }
    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(body)).map_err(|error| {
        let field = Some(error.path().to_string()).filter(|path| path != "." && path != "?");
        Error::invalid(field.as_deref().unwrap_or("body"), error.inner().to_string())
    })
}
