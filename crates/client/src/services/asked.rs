//! The results of a request to several services.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::bail;
use cli_base::outcome::{Failure, Outcome};
use serde::Serialize;

use crate::broker::RequestError;

/// The results of a request to several services. Each one either replied or is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asked<A> {
    /// The replies, by service.
    pub answered: BTreeMap<String, A>,
    /// The services that did not reply, or replied with an error.
    pub missing: Missing,
}

/// The services that are missing from a result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Missing {
    /// Services that should have replied and did not.
    pub silent: BTreeSet<String>,
    /// Services that replied with an error, and the error.
    pub refused: BTreeMap<String, String>,
    /// Whether JetStream was unavailable, so that more services may be missing.
    pub jetstream_away: bool,
}

impl<A> Asked<A> {
    /// The result of a request to a single service.
    pub fn alone(service: &str, answer: A) -> Self {
        Self { answered: BTreeMap::from([(service.to_owned(), answer)]), missing: Missing::default() }
    }

    /// An empty result, from which these services are already missing.
    pub fn without(missing: Missing) -> Self {
        Self { answered: BTreeMap::new(), missing }
    }

    /// Records a service's reply or error.
    pub fn take(&mut self, service: String, answer: Result<A, RequestError>) {
        match answer {
            Ok(answer) => {
                self.answered.insert(service, answer);
            }
            Err(RequestError::NobodyListens(_) | RequestError::NoAnswer { .. }) => {
                self.missing.silent.insert(service);
            }
            Err(error) => {
                self.missing.refused.insert(service, error.to_string());
            }
        }
    }
}

impl Missing {
    /// Whether nothing is missing.
    pub fn is_nothing(&self) -> bool {
        *self == Self::default()
    }

    /// The missing services, each with the reason.
    pub fn by_name(&self) -> impl Iterator<Item = (&str, &str)> {
        let silent = self.silent.iter().map(|service| (service.as_str(), "no answer"));
        silent.chain(self.refused.iter().map(|(service, why)| (service.as_str(), why.as_str())))
    }

    /// The outcome of a command that worked with the services that replied.
    ///
    /// # Errors
    /// When services are missing, so that a script can tell that the output is incomplete: unreachable if one may be
    /// down.
    pub fn ended(&self, outcome: Outcome) -> anyhow::Result<Outcome> {
        if self.is_nothing() {
            return Ok(outcome);
        }
        if self.silent.is_empty() && !self.jetstream_away {
            bail!("the result is incomplete: {self}");
        }
        Err(Failure::unreachable(format!(
            "the result is incomplete: {self}; start the services that are down, or name a single service"
        )))
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let silent: Vec<&str> = self.silent.iter().map(String::as_str).collect();
        let silent = (!silent.is_empty()).then(|| format!("no answer from {}", silent.join(", ")));
        let refused = self.refused.iter().map(|(service, why)| format!("{service} returned an error: {why}"));
        let unavailable =
            self.jetstream_away.then(|| "JetStream is unavailable, so more services may be missing".to_owned());
        let parts: Vec<String> = silent.into_iter().chain(refused).chain(unavailable).collect();
        f.write_str(&parts.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent(service: &str) -> RequestError {
        RequestError::NobodyListens(format!("mesh.ctl.{service}.status"))
    }

    fn late(service: &str) -> RequestError {
        RequestError::NoAnswer { subject: format!("mesh.ctl.{service}.status"), why: "timed out".to_owned() }
    }

    fn unable() -> RequestError {
        RequestError::Api { code: 503, description: "the database does not answer".to_owned() }
    }

    #[test]
    fn an_error_reply_is_distinguished_from_no_reply() {
        let mut asked = Asked::without(Missing::default());
        asked.take("orders".to_owned(), Ok(7));
        asked.take("notifications".to_owned(), Err(silent("notifications")));
        asked.take("payments".to_owned(), Err(late("payments")));
        asked.take("inventory".to_owned(), Err(unable()));
        assert_eq!(asked.answered, BTreeMap::from([("orders".to_owned(), 7)]));
        let expected =
            "no answer from notifications, payments; inventory returned an error: the database does not answer (503)";
        assert_eq!(asked.missing.to_string(), expected);
    }

    #[test]
    fn an_incomplete_result_never_exits_successfully() {
        let ended = |errors: Vec<RequestError>| {
            let mut asked: Asked<()> = Asked::without(Missing::default());
            errors.into_iter().enumerate().for_each(|(at, error)| asked.take(at.to_string(), Err(error)));
            asked.missing.ended(Outcome::Yes)
        };
        assert_eq!(ended(Vec::new()).unwrap(), Outcome::Yes);
        let unreachable = ended(vec![unable(), silent("orders")]).unwrap_err();
        assert!(matches!(unreachable.downcast_ref(), Some(Failure::Unreachable(_))), "{unreachable}");
        let refused = ended(vec![unable()]).unwrap_err();
        assert!(refused.downcast_ref::<Failure>().is_none(), "{refused}");
        let unknown = Missing { jetstream_away: true, ..Missing::default() }.ended(Outcome::Yes).unwrap_err();
        assert!(matches!(unknown.downcast_ref(), Some(Failure::Unreachable(_))), "{unknown}");
        assert!(unknown.to_string().contains("JetStream is unavailable"), "{unknown}");
    }
}
