//! Searches all stores of a mesh, and erases from them in an order that is safe to interrupt.

use std::collections::BTreeSet;

use flows::Kinds;
use futures_util::future::join_all;
use replay::erasure::{Found, IDS_MAX, OBSERVER, Order, Query, Reply, Request, Search};
use serde_json::json;

use super::events::Events;
use super::side_streams;
use crate::base::outcome::Failure;
use crate::client::broker::{Broker, RequestError};
use crate::client::control;
use crate::client::services::{self, Asked, Missing};
use crate::declarations::Declarations;

/// A value leads to flows, those to their events, and those to the records about them.
const SEARCHES_MAX: usize = 3;

/// The stores of one mesh.
pub(super) struct Stores<'a> {
    broker: &'a Broker,
    kinds: Kinds,
    /// The services that have to answer, including the observer.
    services: BTreeSet<String>,
}

/// The result of one search of every store.
pub(super) struct Survey {
    pub(super) services: Asked<Found>,
    /// The messages in streams and buckets.
    pub(super) nats: Found,
    /// The unfinished work, a line each.
    pub(super) open: Vec<String>,
    pub(super) events: Events,
}

impl Survey {
    /// The sum over all stores.
    pub(super) fn total(&self) -> Found {
        let mut total = self.nats.clone();
        self.services.answered.values().for_each(|found| total.add(found.clone()));
        total
    }
}

impl<'a> Stores<'a> {
    /// An observer that is down leaves no trace, so one is expected unless it is skipped.
    pub(super) async fn discover(broker: &'a Broker, declared: &Declarations, skip: &[String]) -> anyhow::Result<Self> {
        let publishers = declared.catalogue.services.iter().filter(|entry| !entry.facts.is_empty());
        let Asked { answered, missing } =
            services::discover(broker, publishers.map(|entry| entry.service.clone()).collect()).await?;
        all_answered(&Missing { jetstream_away: missing.jetstream_away, ..Missing::default() }, "nothing was erased")?;
        let mut services: BTreeSet<String> =
            answered.into_keys().chain(missing.silent).chain([OBSERVER.into()]).collect();
        if let Some(unknown) = skip.iter().find(|name| !services.contains(*name)) {
            let known = Vec::from_iter(services).join(", ");
            return Err(Failure::usage(format!("--skip {unknown:?} is none of this mesh's services: {known}")));
        }
        services.retain(|service| !skip.contains(service));
        Ok(Self { broker, kinds: declared.kinds(), services })
    }

    /// Searches, and widens the query to the flows and events that it finds.
    pub(super) async fn survey_whole_flows(&self, query: &mut Query) -> anyhow::Result<Survey> {
        let mut searches = 0;
        loop {
            let survey = self.survey(query).await?;
            let total = survey.total();
            if total.is_too_large() {
                return Err(Failure::usage(format!(
                    "one erasure takes at most {IDS_MAX} flows and events: check the value, or erase some flows with --flow first"
                )));
            }
            searches += 1;
            let is_whole = total.flows.is_subset(&query.flows) && total.events.is_subset(&query.events);
            // A flow that only the last search found was not seen whole. It is left for the next erasure.
            if is_whole || searches == SEARCHES_MAX {
                return Ok(survey);
            }
            query.flows.extend(total.flows);
            query.events.extend(total.events);
        }
    }

    pub(super) async fn survey(&self, query: &Query) -> anyhow::Result<Survey> {
        let request = Request { query: query.clone(), order: None, cursor: None };
        let mut search = Search::new(&request)?;
        let (services, events) = tokio::join!(self.ask(&request, |_| true), Events::find(self.broker, &mut search));
        let events = events?;
        side_streams::visit(self.broker, &services, &mut search).await?;
        let mut open = events.open(self.broker, &self.kinds).await?;
        for (service, found) in &services.answered {
            open.extend(found.open.iter().map(|store| format!("{service} has unfinished work in {store}")));
        }
        Ok(Survey { services, nats: search.found, open, events })
    }

    /// The services come first, or reconcile would republish the events. The observer follows the stream, which it could
    /// otherwise still read them from.
    pub(super) async fn erase(&self, query: &Query, order: Order, survey: &Survey) -> anyhow::Result<()> {
        const UNFINISHED: &str = "the erasure is unfinished";
        let request = Request { query: query.clone(), order: Some(order), cursor: None };
        let services = self.ask(&request, |name| name != OBSERVER).await;
        all_answered(&services.missing, UNFINISHED)?;
        side_streams::visit(self.broker, &services, &mut Search::new(&request)?).await?;
        survey.events.delete(self.broker).await?;
        all_answered(&self.ask(&request, |name| name == OBSERVER).await.missing, UNFINISHED)
    }

    async fn ask(&self, request: &Request, is_asked: impl Fn(&str) -> bool) -> Asked<Found> {
        let services = self.services.iter().filter(|service| is_asked(service));
        let answers = services.map(async |service| (service.clone(), self.all_pages(service, request.clone()).await));
        let mut asked = Asked::without(Missing::default());
        join_all(answers).await.into_iter().for_each(|(service, answer)| asked.take(service, answer));
        asked
    }

    async fn all_pages(&self, service: &str, mut request: Request) -> Result<Found, RequestError> {
        let mut all = Found::default();
        loop {
            match control::ask_for(self.broker, service, "erase", &json!(request)).await? {
                Reply::Error(description) => return Err(RequestError::Api { code: 500, description }),
                Reply::Page { found, next } => {
                    all.add(found);
                    request.cursor = next;
                }
            }
            if request.cursor.is_none() || request.order.is_none() && all.is_too_large() {
                return Ok(all);
            }
        }
    }
}

/// Fails with the names of the missing services, and with `result`, the state in which that leaves the erasure.
pub(super) fn all_answered(missing: &Missing, result: &str) -> anyhow::Result<()> {
    if missing.is_nothing() {
        return Ok(());
    }
    Err(Failure::unreachable(format!(
        "{result}: {missing}; start or upgrade what is missing and repeat the command, or --skip what does not exist"
    )))
}
