//! The page of one subscriber, with the form that pauses or resumes it.

use axum::Router;
use axum::extract::rejection::{FormRejection, PathRejection};
use axum::extract::{Form, Path, State};
use axum::http::Uri;
use axum::response::Response;
use axum::routing::get;
use minijinja::context;
use minijinja::value::Serde;

use super::page::Page;
use crate::view::PauseRequest;
use crate::{Error, Observer};

type Names = Result<Path<(String, String)>, PathRejection>;

pub(super) fn routes() -> Router<Observer> {
    Router::new().route("/services/{service}/{name}", get(show).post(set_paused))
}

async fn show(State(observer): State<Observer>, page: Page, names: Names) -> Response {
    page.show("subscriber.html", async {
        let Path((service, name)) = names?;
        Ok(context! { subscriber => Serde(observer.subscriber(&service, &name).await?), refusal => (), typed => "" })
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
    let (Path((service, name)), Form(request)) = match (names, request) {
        (Ok(names), Ok(request)) => (names, request),
        (Err(rejection), _) => return page.fail(rejection.into()),
        (_, Err(rejection)) => return page.fail(rejection.into()),
    };
    let error = match observer.set_paused(&page.caller, &service, &name, &request).await {
        Ok(_) => return page.redirect(uri.path()),
        Err(error @ (Error::Refused(_) | Error::Invalid { .. })) => error,
        Err(error) => return page.fail(error.into()),
    };
    // The refusal is shown beside the state as it is now. A reason that only needs mending stays in the form.
    let typed = if matches!(error, Error::Invalid { .. }) { request.reason } else { String::new() };
    match observer.subscriber(&service, &name).await {
        Ok(subscriber) => {
            let content = context! { subscriber => Serde(subscriber), refusal => error.to_string(), typed };
            page.render(error.status(), "subscriber.html", content)
        }
        Err(_) => page.fail(error.into()),
    }
}
