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

use super::address::Address;
use super::page::{Failure, Page};
use crate::view::{Action, ActionRequest, GroupSelection, PreviewRequest};
use crate::{DeadFilter, Observer};

pub(super) fn routes() -> Router<Observer> {
    Router::new()
        .route("/dead", get(list))
        .route("/dead/{service}/{id}", get(letter))
        .route("/operations/{action}", get(preview).post(act))
        .route("/dead/{service}/operations/{id}", get(operation))
}

async fn list(State(observer): State<Observer>, page: Page, RawQuery(query): RawQuery) -> Response {
    let address = Address::read(query.as_deref(), DeadFilter::PARAMETERS);
    page.show("dead.html", async {
        let dead = observer.dead(&page.caller, &DeadFilter::parse(&address.query())?).await?;
        let letters = dead.groups.iter().flat_map(|group| &group.letters);
        let failed = letters.filter(|letter| flows::is_dead_letter(&letter.state, &letter.reason)).count();
        Ok(context! { dead => Serde(dead), failed => Serde(failed), ..address.context() })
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

/// Either `ids`, or the fields of a [`GroupSelection`].
#[derive(Deserialize)]
struct Selection {
    service: String,
    /// Separated by commas.
    ids: Option<String>,
    subscriber: Option<String>,
    reason: Option<String>,
    digest: Option<String>,
    flow: Option<String>,
}

impl Selection {
    fn request(self, action: Action) -> Result<PreviewRequest, Failure> {
        let number = |id: &str| id.parse().map_err(|_| Failure::bad_request(format!("ids: {id:?} is not a number")));
        let ids = self.ids.iter().flat_map(|ids| ids.split(',')).map(number).collect::<Result<_, _>>()?;
        let group = match (self.subscriber, self.reason, self.digest) {
            (Some(subscriber), Some(reason), Some(digest)) => {
                Some(GroupSelection { subscriber, reason, digest, flow: self.flow })
            }
            _ => None,
        };
        Ok(PreviewRequest { service: self.service, action, ids, group })
    }
}

async fn preview(
    State(observer): State<Observer>,
    page: Page,
    action: Result<Path<Action>, PathRejection>,
    selection: Result<Query<Selection>, QueryRejection>,
) -> Response {
    page.show("preview.html", async {
        let Path(action) = action?;
        let Query(selection) = selection?;
        let preview = observer.preview(&page.caller, &selection.request(action)?).await?;
        Ok(context! { preview => Serde(preview) })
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
        let Path(action) = action?;
        let Form(request) = request?;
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
