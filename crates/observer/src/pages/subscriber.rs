//! The page of one subscriber, with the form that pauses or resumes it.

use axum::Router;
use axum::extract::rejection::{FormRejection, PathRejection};
use axum::extract::{Form, Path, State};
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use minijinja::context;
use minijinja::value::Serde;

use super::page::{Failure, Page};
use crate::Observer;
use crate::view::PauseRequest;

type Names = Result<Path<(String, String)>, PathRejection>;

pub(super) fn routes() -> Router<Observer> {
    Router::new().route("/services/{service}/{name}", get(show).post(set_paused))
}

async fn show(State(observer): State<Observer>, page: Page, names: Names) -> Response {
    page.show("subscriber.html", async {
        let Path((service, name)) = names?;
        Ok(context! { subscriber => Serde(observer.subscriber(&service, &name).await?) })
    })
    .await
}

async fn set_paused(
    State(observer): State<Observer>,
    page: Page,
    uri: Uri,
    names: Names,
    request: Result<Form<PauseRequest>, FormRejection>,
) -> Response {
    let changed = async {
        let (Path((service, name)), Form(request)) = (names?, request?);
        Ok::<_, Failure>(observer.set_paused(&page.caller, &service, &name, &request).await?)
    };
    changed.await.map_or_else(|failure| page.fail(failure), |_| page.redirect(uri.path()))
}
