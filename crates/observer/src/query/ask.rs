//! Sends requests to the services, and turns their errors into the observer's.

use protocol::{Request, View};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::filter::service_name;
use crate::client::ControlError;
use crate::error::Error;
use crate::state::Observer;

impl Observer {
    /// Sends a request to any one replica.
    pub(crate) async fn ask<R: Request>(&self, service: &str, request: &R) -> Result<R::Reply, Error> {
        self.send(service, request).await
    }

    /// Like [`ask`](Self::ask), and reads the reply as a `V`.
    pub(super) async fn ask_as<V: View>(
        &self,
        service: &str,
        request: &impl Request<Reply = V::Of>,
    ) -> Result<V, Error> {
        self.send(service, request).await
    }

    pub(super) fn require_nats(&self) -> Result<(), Error> {
        if !self.is_connected() {
            return Err(Error::Unavailable("NATS is down".to_owned()));
        }
        Ok(())
    }

    async fn send<A: DeserializeOwned>(&self, service: &str, request: &impl Request) -> Result<A, Error> {
        let service = service_name(service)?;
        self.require_nats()?;
        let reply =
            self.mesh.control(service, request.endpoint(), &json!(request)).await.map_err(|error| match error {
                ControlError::Refused { code: 404, description } => Error::NotFound(description),
                ControlError::Refused { code: 400..500, description } => {
                    Error::Refused(format!("{service}: {description}"))
                }
                ControlError::Refused { description, .. } => Error::Unavailable(format!("{service}: {description}")),
                ControlError::NoAnswer(why) => Error::Unavailable(format!("{service} does not answer: {why}")),
            })?;
        serde_json::from_value(reply)
            .map_err(|error| Error::Unavailable(format!("the reply of {service} cannot be read: {error}")))
    }
}
