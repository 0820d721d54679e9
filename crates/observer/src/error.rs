//! The errors of requests, and their HTTP responses.

use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

use crate::view::Problem;

/// Why a request fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// 400: a parameter or a field cannot be used.
    #[error("`{parameter}`: {problem}")]
    Invalid {
        /// Its name.
        parameter: String,
        /// The problem with its value.
        problem: String,
    },
    /// 401: the caller is not known.
    #[error("send a token, as `Authorization: Bearer` or as the password of HTTP Basic, or come through the proxy")]
    Unauthenticated,
    /// 403: the caller's role, the `Host` or the `Origin` is not allowed.
    #[error("{0}")]
    Forbidden(String),
    /// 404.
    #[error("{0}")]
    NotFound(String),
    /// 409: a service refused the request.
    #[error("{0}")]
    Refused(String),
    /// 503: NATS or a service does not answer.
    #[error("{0}")]
    Unavailable(String),
    /// 503: the read model cannot be read.
    #[error("the observer's database is unavailable")]
    Database(#[from] sqlx::Error),
}

impl Error {
    pub(crate) fn invalid(parameter: &str, problem: impl Into<String>) -> Self {
        Self::Invalid { parameter: parameter.to_owned(), problem: problem.into() }
    }

    /// The HTTP status.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Invalid { .. } => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::Refused(_) => StatusCode::CONFLICT,
            Self::Unavailable(_) | Self::Database(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// The error as a caller sees it.
    pub fn problem(&self) -> Problem {
        let status = self.status();
        Problem {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or_default().to_owned(),
            detail: self.to_string(),
            parameter: if let Self::Invalid { parameter, .. } = self { Some(parameter.clone()) } else { None },
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        if let Self::Database(error) = &self {
            tracing::warn!(%error, "a request failed");
        }
        let content_type = [(CONTENT_TYPE, "application/problem+json")];
        let mut response = (self.status(), content_type, axum::Json(self.problem())).into_response();
        if matches!(self, Self::Unauthenticated) {
            // Makes a browser ask for the token.
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"observer\""));
        }
        response
    }
}
