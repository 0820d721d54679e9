//! The subscriber that a command acts on.

use clap::Args;
use client::broker::Broker;
use client::control;
use protocol::subscriber::PauseRequest;
use protocol::{Request, View};

/// The reason that is recorded when none is given.
pub(super) const NO_REASON: &str = "none given";

/// A subscriber, and the person who acts on it.
#[derive(Debug, Clone, Args)]
pub(crate) struct Named {
    /// The service
    pub(super) service: String,
    /// Its subscriber
    pub(super) subscriber: String,
    /// The name to record as the requester
    #[arg(long, value_name = "NAME", env = "USER", hide_env = true, default_value = "operator")]
    pub(super) who: String,
}

impl Named {
    pub(super) async fn ask<V: View>(
        &self,
        broker: &Broker,
        request: &impl Request<Reply = V::Of>,
    ) -> anyhow::Result<V> {
        control::ask_as(broker, &self.service, request).await.map_err(|error| error.during(&self.service))
    }

    /// The body of a pause or a resume, whatever was done to the subscriber before.
    pub(super) fn pause_request(&self, reason: String) -> PauseRequest {
        PauseRequest { subscriber: self.subscriber.clone(), who: self.who.clone(), reason, revision: None }
    }
}
