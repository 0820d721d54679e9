//! Shows, pauses and resumes a subscriber through the control endpoints of its service.

use control::endpoint::Endpoint;
use control::subscriber::{Subscriber, Subscribers};
use serde_json::json;

use crate::access::Caller;
use crate::error::Error;
use crate::state::Observer;
use crate::view::{PauseRequest, SubscriberState, Time};

impl Observer {
    /// The current state of a subscriber.
    ///
    /// # Errors
    /// When there is none of this name, or its service does not answer.
    pub async fn subscriber(&self, service: &str, name: &str) -> Result<SubscriberState, Error> {
        let Subscribers { subscribers, .. } = self.ask(service, Endpoint::SubscriberList.name(), &json!({})).await?;
        let found = subscribers.into_iter().find(|subscriber| subscriber.name == name);
        found
            .map(|found| state(service, found))
            .ok_or_else(|| Error::NotFound(format!("{service} has no subscriber {name:?}")))
    }

    /// Pauses or resumes a subscriber.
    ///
    /// # Errors
    /// When the caller is not an operator, pauses without a reason, or the service refuses or does not answer.
    pub async fn set_paused(
        &self,
        caller: &Caller,
        service: &str,
        name: &str,
        request: &PauseRequest,
    ) -> Result<SubscriberState, Error> {
        caller.require_operator()?;
        if request.paused && request.reason.trim().is_empty() {
            return Err(Error::invalid("reason", "say why, for the service's record"));
        }
        let endpoint = if request.paused { Endpoint::SubscriberPause } else { Endpoint::SubscriberResume };
        let order = json!({ "subscriber": name, "who": caller.name, "reason": request.reason });
        Ok(state(service, self.ask(service, endpoint.name(), &order).await?))
    }
}

fn state(service: &str, Subscriber { name, pause, rate_limit, parked, runs_alone, .. }: Subscriber) -> SubscriberState {
    let state = pause.as_ref().map_or("running", |pause| if pause.for_rebuild { "rebuilding" } else { "paused" });
    let since = pause.as_ref().map(|pause| Time(pause.since));
    let (who, reason) = pause.map(|pause| (pause.who, pause.reason)).unzip();
    SubscriberState {
        service: service.to_owned(),
        name,
        state: state.to_owned(),
        who,
        reason,
        since,
        rate_limit,
        parked,
        runs_alone,
    }
}
