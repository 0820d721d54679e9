//! The pages of dead letters. A redrive or a discard is three plain steps: a preview, a form, and the operation's progress.

use axum::Router;
use axum::extract::rejection::{FormRejection, PathRejection, QueryRejection};
use axum::extract::{Form, Path, Query, RawQuery, State};
use axum::response::Response;
use axum::routing::get;
use minijinja::context;
use minijinja::value::Serde;
use serde::Deserialize;
use uuid::Uuid;

use super::page::{Failure, Page};
use super::parameters;
use crate::view::{Action, ActionRequest, PreviewRequest};
use crate::{DeadFilter, Observer};

pub(super) fn routes() -> Router<Observer> {
    Router::new()
        .route("/dead", get(list))
        .route("/dead/{service}/{id}", get(letter))
        .route("/operations/{action}", get(preview).post(act))
        .route("/dead/{service}/operations/{id}", get(operation))
}

async fn list(State(observer): State<Observer>, page: Page, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    page.show("dead.html", async {
        let dead = observer.dead(&page.caller, &DeadFilter::parse(&query)?).await?;
        let letters = dead.groups.iter().flat_map(|group| &group.letters);
        let failed = letters.filter(|letter| flows::is_dead_letter(&letter.state, &letter.reason)).count();
        Ok(context! { dead => Serde(dead), failed => Serde(failed), query => Serde(parameters(&query)) })
    })
    .await
}

async fn letter(
    State(observer): State<Observer>,
    page: Page,
    path: Result<Path<(String, i64)>, PathRejection>,
) -> Response {
    page.show("dead_letter.html", async {
        let Path((service, id)) = path?;
        let (detail, stack) = observer.dead_letter_and_stack(&page.caller, &service, id).await?;
        Ok(context! { detail => Serde(detail), stack => Serde(stack) })
    })
    .await
}

#[derive(Deserialize)]
struct Selection {
    service: String,
    /// Separated by commas.
    ids: String,
}

async fn preview(
    State(observer): State<Observer>,
    page: Page,
    action: Result<Path<Action>, PathRejection>,
    selection: Result<Query<Selection>, QueryRejection>,
) -> Response {
    page.show("preview.html", async {
        let (Path(action), Query(Selection { service, ids })) = (action?, selection?);
        let number =
            |id: &str| id.parse::<i64>().map_err(|_| Failure::bad_request(format!("ids: {id:?} is not a number")));
        let ids: Vec<i64> = ids.split(',').map(number).collect::<Result<_, _>>()?;
        let request = PreviewRequest { service, action, ids };
        let preview = observer.preview(&page.caller, &request).await?;
        Ok(context! { preview => Serde(preview), ids => Serde(request.ids) })
    })
    .await
}

async fn act(
    State(observer): State<Observer>,
    page: Page,
    action: Result<Path<Action>, PathRejection>,
    request: Result<Form<ActionRequest>, FormRejection>,
) -> Response {
    let started = async {
        let (Path(action), Form(request)) = (action?, request?);
        Ok::<_, Failure>(observer.act(&page.caller, action, &request).await?)
    };
    match started.await {
        Ok(operation) => page.redirect(&format!("/dead/{}/operations/{}", operation.service, operation.operation_id)),
        Err(failure) => page.fail(failure),
    }
}

async fn operation(
    State(observer): State<Observer>,
    page: Page,
    path: Result<Path<(String, Uuid)>, PathRejection>,
) -> Response {
    page.show("operation.html", async {
        let Path((service, id)) = path?;
        Ok(context! { operation => Serde(observer.operation(&page.caller, &service, id).await?) })
    })
    .await
}
