//! The parts that all pages share: the caller, the frame around the content, and the error page.

use std::collections::BTreeMap;

use axum::extract::rejection::{ExtensionRejection, FormRejection, PathRejection, QueryRejection};
use axum::extract::{Extension, FromRequestParts};
use axum::http::StatusCode;
use axum::http::header::REFERER;
use axum::http::request::Parts;
use axum::response::{Html, IntoResponse, Redirect, Response};
use minijinja::value::Serde;
use minijinja::{Value, context};
use url::{Position, Url};

use super::web;
use crate::{Caller, Error, Observer, PathPrefix};

/// The classes `hue-0` and up in the style sheet.
const HUES: usize = 6;

/// A request for a page.
pub(super) struct Page {
    pub(super) caller: Caller,
    observer: Observer,
    prefix: PathPrefix,
    /// Without the prefix.
    path: String,
    /// Whether it answers a form. Its address gives another page, or none, when it is fetched again.
    is_answer: bool,
    /// The path and query of the page that had the form.
    form_address: Option<String>,
}

/// Why a page shows an error in place of its content.
pub(super) struct Failure {
    status: StatusCode,
    detail: String,
}

impl FromRequestParts<Observer> for Page {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, observer: &Observer) -> Result<Self, Self::Rejection> {
        let Extension(caller) = Extension::from_request_parts(parts, observer).await?;
        let Extension(prefix) = Extension::from_request_parts(parts, observer).await?;
        let is_answer = !parts.method.is_safe();
        let form_address = referrer(parts).filter(|_| is_answer);
        let path = parts.uri.path().to_owned();
        Ok(Self { caller, observer: observer.clone(), prefix, path, is_answer, form_address })
    }
}

/// The path and query of the page that a request comes from. A link to it stays on this host.
fn referrer(parts: &Parts) -> Option<String> {
    let url = Url::parse(parts.headers.get(REFERER)?.to_str().ok()?).ok()?;
    let address = &url[Position::BeforePath..Position::AfterQuery];
    (["http", "https"].contains(&url.scheme()) && !address.starts_with("//")).then(|| address.to_owned())
}

impl Page {
    /// The template with the values that `content` yields, or the page for its error.
    pub(super) async fn show(&self, template: &str, content: impl Future<Output = Result<Value, Failure>>) -> Response {
        match content.await {
            Ok(content) => self.render(StatusCode::OK, template, content),
            Err(failure) => self.fail(failure),
        }
    }

    /// Redirects to another of the observer's pages.
    pub(super) fn redirect(&self, path: &str) -> Response {
        Redirect::to(&format!("{}{path}", self.prefix.as_str())).into_response()
    }

    pub(super) fn fail(&self, Failure { status, detail }: Failure) -> Response {
        let content = context! { code => status.as_u16(), detail, form_address => self.form_address.clone() };
        self.render(status, "error.html", content)
    }

    pub(super) fn render(&self, code: StatusCode, template: &str, content: Value) -> Response {
        let mesh = self.observer.services();
        // A service has the same colour on every page.
        let hues: BTreeMap<&str, usize> =
            mesh.services.iter().enumerate().map(|(index, service)| (service.name.as_str(), index % HUES)).collect();
        let values = context! {
            root => self.prefix.as_str(),
            path => self.path.as_str(),
            template,
            is_answer => self.is_answer,
            user => Serde(&self.caller),
            is_operator => self.caller.is_operator(),
            status => Serde(&mesh.status),
            hues => Serde(&hues),
            ..content
        };
        match web::render(template, values) {
            Ok(html) => (code, Html(html)).into_response(),
            Err(error) => {
                tracing::error!(template, %error, "a page could not be rendered");
                (StatusCode::INTERNAL_SERVER_ERROR, format!("the page could not be rendered: {error}")).into_response()
            }
        }
    }
}

impl Failure {
    pub(super) fn new(status: StatusCode, detail: String) -> Self {
        Self { status, detail }
    }

    pub(super) fn bad_request(detail: String) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    pub(super) fn internal(detail: String) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, detail)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::new(error.status(), error.problem().detail)
    }
}

impl From<PathRejection> for Failure {
    fn from(rejection: PathRejection) -> Self {
        Self::new(rejection.status(), rejection.body_text())
    }
}

impl From<QueryRejection> for Failure {
    fn from(rejection: QueryRejection) -> Self {
        Self::new(rejection.status(), rejection.body_text())
    }
}

impl From<FormRejection> for Failure {
    fn from(rejection: FormRejection) -> Self {
        Self::bad_request(rejection.body_text())
    }
}
