//! The head of a request, from which an operation takes the context of its flow.

use std::fmt::Display;
use std::str::FromStr;

use axum::http::request::Parts;

use super::Problem;

/// A request without its body; see [`Operation::context`](super::Operation::context).
#[derive(Debug)]
pub struct RequestHead(pub(super) Parts);

impl RequestHead {
    /// Parses a required header.
    ///
    /// # Errors
    /// A 400 that names the header, when it is missing, repeated or malformed.
    pub fn header<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Problem> {
        let refused =
            |detail: &str| Problem::bad_request(format!("the header {name} {detail}")).with_field(name, detail);
        let mut values = self.0.headers.get_all(name).iter();
        let value = values.next().ok_or_else(|| refused("is missing"))?;
        if values.next().is_some() {
            return Err(refused("was sent more than once"));
        }
        let text = value.to_str().map_err(|_| refused("must be ASCII"))?;
        text.parse().map_err(|error| refused(&format!("is malformed: {error}")))
    }

    /// The URI, all headers, and the extensions in which a middleware leaves the caller's identity.
    #[must_use]
    pub fn parts(&self) -> &Parts {
        &self.0
    }
}
