//! Sends the requests of an act to the services, and turns their errors into those of a command.

use std::time::Duration;

use async_trait::async_trait;
use cli_base::outcome::Failure;
use client::broker::{Broker, RequestError};
use client::control::ask;
use flows::operator::Services;
use protocol::Request;

pub(super) struct Control<'a>(pub(super) &'a Broker);

#[async_trait]
impl Services for Control<'_> {
    type Error = RequestError;

    async fn call<R: Request>(&self, service: &str, request: &R) -> Result<R::Reply, RequestError> {
        ask(self.0, service, request).await
    }

    fn refusal(error: &RequestError) -> Option<String> {
        if let RequestError::Api { code: 400..500, description } = error { Some(description.clone()) } else { None }
    }

    fn is_denied(error: &RequestError) -> bool {
        error.is_refused()
    }

    fn limit(usual: Duration) -> Duration {
        sagamesh::patience::limit(usual)
    }
}

/// The error of a request that has changed nothing.
pub(super) fn unanswered(service: &str, error: RequestError) -> anyhow::Error {
    match error {
        RequestError::NobodyListens(_) => Failure::unreachable(format!(
            "nothing was done: {service} is down, or runs a release without operators' acts; start or upgrade it"
        )),
        RequestError::Api { code: 500.., .. } => {
            Failure::unreachable(format!("nothing was done: {service} cannot answer now: {error}"))
        }
        error => error.during(format!("nothing was done: cannot ask {service}")),
    }
}
