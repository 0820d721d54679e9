//! Shows, pauses and resumes a subscriber through the control endpoints of its service.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::subscriber::{self, Change, ListRequest, Pause, Resume, Subscriber};
use tokio::time::timeout;

use super::reason;
use crate::access::Caller;
use crate::error::Error;
use crate::state::Observer;
use crate::view::{self, PauseRequest, SubscriberState, Time};

/// One frozen service must not hold up a page about all of them for long.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

impl Observer {
    /// The current state of a subscriber.
    ///
    /// # Errors
    /// When there is none of this name, or its service does not answer.
    pub async fn subscriber(&self, service: &str, name: &str) -> Result<SubscriberState, Error> {
        let found = self.subscribers(service).await?.into_iter().find(|subscriber| subscriber.name == name);
        found
            .map(|found| state(service, found))
            .ok_or_else(|| Error::NotFound(format!("{service} has no subscriber {name:?}")))
    }

    /// A service's pauses by subscriber, or `None` if it does not answer in time.
    pub(super) async fn pauses(&self, service: &str) -> Option<BTreeMap<String, Pause>> {
        let subscribers = timeout(LIST_TIMEOUT, self.subscribers(service)).await.ok()?.ok()?;
        Some(subscribers.into_iter().filter_map(|subscriber| Some((subscriber.name, subscriber.pause?))).collect())
    }

    async fn subscribers(&self, service: &str) -> Result<Vec<Subscriber>, Error> {
        Ok(self.ask(service, &ListRequest {}).await?.subscribers)
    }

    /// Pauses or resumes a subscriber.
    ///
    /// # Errors
    /// When the caller is not an operator, pauses without a reason, has not seen the last pause or resume, or the service
    /// refuses or does not answer.
    pub async fn set_paused(
        &self,
        caller: &Caller,
        service: &str,
        name: &str,
        request: &PauseRequest,
    ) -> Result<SubscriberState, Error> {
        caller.require_operator()?;
        let reason =
            if request.paused { reason::required(&request.reason) } else { reason::optional(&request.reason) }?;
        let mut current = self.subscriber(service, name).await?;
        let is_stale = match request.revision {
            Some(seen) => seen != current.revision,
            None => request.paused && current.state == "paused",
        };
        if !is_stale {
            let order = subscriber::PauseRequest {
                subscriber: name.to_owned(),
                who: caller.name.clone(),
                reason: reason.to_owned(),
                revision: Some(current.revision),
            };
            let seen = current.revision;
            let change = if request.paused { Change::Pause(order) } else { Change::Resume(order) };
            match self.ask(service, &change).await {
                Err(Error::Refused(why)) => {
                    current = self.subscriber(service, name).await?;
                    if current.revision == seen {
                        return Err(Error::Refused(why));
                    }
                }
                sent => return sent.map(|changed| state(service, changed)),
            }
        }
        // A form that is sent twice finds its own work done.
        if last_change(&current) == Some((request.paused, caller.name.as_str(), reason)) {
            return Ok(current);
        }
        Err(Error::Refused(overtaken(&current)))
    }
}

/// Whether the last change was a pause, who made it, and why.
fn last_change(current: &SubscriberState) -> Option<(bool, &str, &str)> {
    if current.state == "paused" {
        return Some((true, current.who.as_deref()?, current.reason.as_deref()?));
    }
    current.resume.as_ref().map(|resume| (false, resume.who.as_str(), resume.reason.as_str()))
}

fn overtaken(current: &SubscriberState) -> String {
    let change = match last_change(current) {
        Some((true, who, reason)) => format!("paused by {who}, because: {reason}"),
        Some((false, who, "")) => format!("resumed by {who}, who gave no reason"),
        Some((false, who, reason)) => format!("resumed by {who}, because: {reason}"),
        None => "resumed, and its service has not recorded by whom".to_owned(),
    };
    format!("{} has meanwhile been {change}", current.name)
}

pub(super) fn shown_pause(Pause { who, reason, since, for_rebuild }: Pause) -> view::Pause {
    let state = if for_rebuild { "rebuilding" } else { "paused" };
    view::Pause { state: state.to_owned(), who, reason, since: Time(since) }
}

fn state(service: &str, subscriber: Subscriber) -> SubscriberState {
    let revision = subscriber.revision();
    let Subscriber { name, pause, resume, rate_limit, parked, runs_alone } = subscriber;
    let pause = pause.map(shown_pause);
    SubscriberState {
        service: service.to_owned(),
        name,
        state: pause.as_ref().map_or_else(|| "running".to_owned(), |pause| pause.state.clone()),
        who: pause.as_ref().map(|pause| pause.who.clone()),
        reason: pause.as_ref().map(|pause| pause.reason.clone()),
        since: pause.map(|pause| pause.since),
        resume: resume.map(|Resume { who, reason, at }| view::Resume { who, reason, at: Time(at) }),
        revision,
        rate_limit,
        parked,
        runs_alone,
    }
}
