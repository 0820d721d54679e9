//! The subscriber that a command acts on.

use ::control::endpoint::Endpoint;
use clap::Args;
use client::broker::Broker;
use client::control;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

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
    pub(super) async fn ask<A: DeserializeOwned>(
        &self,
        broker: &Broker,
        endpoint: Endpoint,
        request: impl Serialize,
    ) -> anyhow::Result<A> {
        let answer = control::ask_for(broker, &self.service, endpoint.name(), &json!(request)).await;
        answer.map_err(|error| error.during(&self.service))
    }
}
