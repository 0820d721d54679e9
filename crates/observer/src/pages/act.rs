//! The pages of operators' acts: a choice, then one page that shows the preview, the progress and the outcome in turn.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::rejection::{FormRejection, PathRejection};
use axum::extract::{Form, Path, RawQuery, State};
use axum::response::Response;
use axum::routing::get;
use minijinja::context;
use minijinja::value::Serde;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::address::Address;
use super::page::{Failure, Page};
use crate::view::{ActConfirmation, ActOperation, ActRequest};
use crate::{FlowFilter, Observer};

type Id = Result<Path<Uuid>, PathRejection>;

pub(super) fn routes() -> Router<Observer> {
    Router::new()
        .route("/flows/{id}/acts", get(for_one))
        .route("/acts", get(for_many).post(preview))
        .route("/acts/{id}", get(operation).post(apply))
}

async fn for_one(State(observer): State<Observer>, page: Page, id: Result<Path<String>, PathRejection>) -> Response {
    page.show("acts.html", async {
        let Path(flow) = id?;
        let choices = observer.act_choices(&page.caller, Some(&flow), None).await?;
        Ok(context! { choices => Serde(choices), flow, filter => (), query => () })
    })
    .await
}

async fn for_many(State(observer): State<Observer>, page: Page, RawQuery(query): RawQuery) -> Response {
    let address = Address::read(query.as_deref(), FlowFilter::PARAMETERS);
    let filter = address.query();
    page.show("acts.html", async {
        let choices = observer.act_choices(&page.caller, None, Some(&filter)).await?;
        Ok(context! { choices => Serde(choices), flow => (), filter => filter.as_str(), ..address.context() })
    })
    .await
}

async fn preview(
    State(observer): State<Observer>,
    page: Page,
    form: Result<Form<BTreeMap<String, String>>, FormRejection>,
) -> Response {
    let previewed = async {
        page.caller.require_operator()?;
        let Form(fields) = form?;
        Ok::<_, Failure>(observer.preview_acts(&page.caller, &request(fields)?).await?)
    };
    show_next(&page, previewed.await)
}

async fn operation(State(observer): State<Observer>, page: Page, id: Id) -> Response {
    page.show("act_operation.html", async {
        let Path(id) = id?;
        Ok(context! { operation => Serde(observer.act_operation(&page.caller, id)?) })
    })
    .await
}

async fn apply(
    State(observer): State<Observer>,
    page: Page,
    id: Id,
    form: Result<Form<ActConfirmation>, FormRejection>,
) -> Response {
    let started = || {
        let Path(id) = id?;
        let Form(confirmation) = form?;
        Ok::<_, Failure>(observer.apply_acts(&page.caller, id, &confirmation)?)
    };
    show_next(&page, started())
}

fn show_next(page: &Page, operation: Result<ActOperation, Failure>) -> Response {
    operation.map_or_else(|failure| page.fail(failure), |operation| page.redirect(&format!("/acts/{}", operation.id)))
}

/// Reads a form, in which an empty field is absent and each line is one item of a list.
fn request(fields: BTreeMap<String, String>) -> Result<ActRequest, Failure> {
    let mut request = Map::new();
    for (name, text) in fields.into_iter().filter(|(_, text)| !text.trim().is_empty()) {
        let value = match name.as_str() {
            "set" | "unset" => text.lines().filter(|line| !line.trim().is_empty()).collect(),
            _ => json!(text),
        };
        request.insert(name, value);
    }
    serde_json::from_value(Value::Object(request)).map_err(|error| Failure::bad_request(error.to_string()))
}
