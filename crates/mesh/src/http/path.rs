//! An extractor for path parameters that rejects with problem details.

use axum::extract::FromRequestParts;
use axum::extract::rejection::PathRejection;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

use super::Problem;

/// Extracts path parameters as `T`. An unparsable parameter gives 400 rather than 404, so that a client bug is not mistaken
/// for a missing resource.
#[derive(Debug, Clone, Copy, Default)]
pub struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        match axum::extract::Path::from_request_parts(parts, state).await {
            Ok(axum::extract::Path(parameters)) => Ok(Self(parameters)),
            Err(rejection @ PathRejection::FailedToDeserializePathParams(_)) => {
                Err(Problem::bad_request(format!("the path cannot be read: {}", rejection.body_text())))
            }
            // The type asks for parameters that the route does not have.
            Err(rejection) => Err(Problem::internal(rejection)),
        }
    }
}
