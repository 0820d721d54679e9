//! Selects dead letters by id or by filter.

use std::collections::BTreeMap;
use std::str::FromStr;

use clap::{Args, ValueEnum};
use cli_base::outcome::Failure;
use client::broker::Broker;
use client::services::{self, Missing};
use protocol::dead::{self, StateFilter};
use protocol::endpoint::Endpoint;
use uuid::Uuid;

use crate::commands::flows::name::FlowName;

/// Filters on dead letters. All that are given must match.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Which dead letters")]
pub(super) struct Filter {
    /// Only this service [default: all]
    #[arg(long, value_name = "NAME")]
    pub(super) service: Option<String>,
    /// Only this subscriber
    #[arg(long, value_name = "NAME")]
    subscriber: Option<String>,
    /// Only this reason: rejected, attempts_exhausted, behind, diverged, newer_version, bad_body ...
    #[arg(long, value_name = "CODE")]
    reason: Option<String>,
    /// Only this state [default: parked and dead]
    #[arg(long)]
    state: Option<State>,
    /// Only this event type, including its major version
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Only this key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Only this flow, by its id or by the key that started it
    #[arg(long, value_name = "KEY")]
    flow: Option<FlowName>,
    /// Only this event id
    #[arg(long, value_name = "UUID")]
    event: Option<Uuid>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum State {
    Parked,
    Dead,
    Discarded,
    All,
}

/// Identifies a dead letter by service and id: `payments/17`, or `17` with `--service payments`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeadLetterId {
    service: Option<String>,
    id: i64,
}

impl FromStr for DeadLetterId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (service, id) = match text.split_once('/') {
            Some((service, id)) if !service.is_empty() => (Some(service.to_owned()), id),
            Some(_) => return Err("expected SERVICE/NUMBER".to_owned()),
            None => (None, text),
        };
        let id = id.parse().map_err(|_| "expected SERVICE/NUMBER, or NUMBER with --service".to_owned())?;
        Ok(Self { service, id })
    }
}

impl DeadLetterId {
    /// Returns the service and the id. `service` is the value of `--service`.
    ///
    /// # Errors
    /// A usage error when no service is given, or the two services differ.
    pub(super) fn resolve(&self, service: Option<&str>) -> anyhow::Result<(String, i64)> {
        match (self.service.as_deref(), service) {
            (Some(own), Some(other)) if own != other => {
                Err(Failure::usage(format!("{own}/{} is not a dead letter of {other}", self.id)))
            }
            (Some(name), _) | (None, Some(name)) => Ok((name.to_owned(), self.id)),
            (None, None) => Err(Failure::usage(format!("of which service? Write SERVICE/{}", self.id))),
        }
    }
}

impl Filter {
    fn is_empty(&self) -> bool {
        self.for_service() == dead::Filter::default() && self.service.is_none()
    }

    /// The same filter, with the flow that its key has started.
    pub(super) async fn look_up(&self, broker: &Broker) -> anyhow::Result<Self> {
        let Some(name) = &self.flow else { return Ok(self.clone()) };
        Ok(Self { flow: Some(name.look_up(broker).await?), ..self.clone() })
    }

    /// The filter as a service takes it.
    pub(super) fn for_service(&self) -> dead::Filter {
        let state = self.state.map(|state| match state {
            State::Parked => StateFilter::Parked,
            State::Dead => StateFilter::Dead,
            State::Discarded => StateFilter::Discarded,
            State::All => StateFilter::All,
        });
        dead::Filter {
            ids: None,
            subscriber: self.subscriber.clone(),
            reason: self.reason.clone(),
            state,
            event_type: self.event_type.clone(),
            key: self.key.clone(),
            flow: self.flow.as_ref().map(FlowName::id),
            event_id: self.event,
        }
    }

    /// Returns the filter to send to each service. If dead letters are given by id, only their services are queried.
    ///
    /// # Errors
    /// A usage error when there is no id, no filter and no `all`; another error when service discovery fails.
    pub(super) async fn by_service(
        &self,
        broker: &Broker,
        letters: &[DeadLetterId],
        all: bool,
    ) -> anyhow::Result<(BTreeMap<String, dead::Filter>, Missing)> {
        let filter = self.look_up(broker).await?;
        let named = filter.by_number(letters, all)?;
        if !named.is_empty() {
            return Ok((named, Missing::default()));
        }
        let found = services::find(broker, self.service.as_deref(), Endpoint::DeadPreview).await?;
        let filters = found.answered.into_keys().map(|service| (service, filter.for_service()));
        Ok((filters.collect(), found.missing))
    }

    /// Groups the given ids by service. Empty when the selection is by filter only.
    fn by_number(&self, letters: &[DeadLetterId], all: bool) -> anyhow::Result<BTreeMap<String, dead::Filter>> {
        if letters.is_empty() && self.is_empty() && !all {
            return Err(Failure::usage("which dead letters? Name them, give a filter, or pass --all"));
        }
        let mut ids: BTreeMap<String, Vec<i64>> = BTreeMap::new();
        for letter in letters {
            let (service, id) = letter.resolve(self.service.as_deref())?;
            ids.entry(service).or_default().push(id);
        }
        let named = |(service, mut ids): (String, Vec<i64>)| {
            ids.sort_unstable();
            ids.dedup();
            (service, dead::Filter { ids: Some(ids), ..self.for_service() })
        };
        Ok(ids.into_iter().map(named).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(texts: &[&str]) -> Vec<DeadLetterId> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    fn with_ids(ids: &[i64]) -> dead::Filter {
        dead::Filter { ids: Some(ids.to_vec()), ..dead::Filter::default() }
    }

    #[test]
    fn dead_letter_ids_are_grouped_by_service() {
        let by_service =
            Filter::default().by_number(&names(&["payments/3", "orders/3", "payments/1", "payments/3"]), false);
        let by_service = by_service.unwrap();
        assert_eq!(by_service["payments"], with_ids(&[1, 3]));
        assert_eq!(by_service["orders"], with_ids(&[3]));
        let payments = Filter { service: Some("payments".to_owned()), ..Filter::default() };
        assert_eq!(payments.by_number(&names(&["7"]), false).unwrap()["payments"], with_ids(&[7]));
        assert!(payments.by_number(&names(&["orders/7"]), false).is_err());
        assert!(Filter::default().by_number(&names(&["7"]), false).is_err(), "of which service?");
    }

    #[test]
    fn an_empty_selection_requires_the_all_flag() {
        assert!(Filter::default().by_number(&[], false).is_err());
        assert!(Filter::default().by_number(&[], true).is_ok());
        let rejected = Filter { reason: Some("rejected".to_owned()), ..Filter::default() };
        assert!(rejected.by_number(&[], false).is_ok());
        assert_eq!(
            rejected.for_service(),
            dead::Filter { reason: Some("rejected".to_owned()), ..dead::Filter::default() }
        );
    }

    #[test]
    fn a_dead_letter_id_is_a_number_with_an_optional_service() {
        assert!("payments/17".parse::<DeadLetterId>().is_ok() && "17".parse::<DeadLetterId>().is_ok());
        for wrong in ["", "/17", "payments/", "payments", "payments/x", "17/payments"] {
            assert!(wrong.parse::<DeadLetterId>().is_err(), "{wrong}");
        }
    }
}
