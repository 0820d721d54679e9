//! Searches all stores of a mesh, and erases from them in an order that is safe to interrupt.

use std::collections::BTreeSet;

use capture::erasure::{self, Answer, Call, IDS_MAX, OBSERVER, Order, Plan, Request, Search, SearchResult, Sightings};
use cli_base::outcome::Failure;
use cli_base::output::Progress;
use client::broker::{Broker, RequestError};
use client::control;
use client::declarations::Declarations;
use client::services::{self, Asked, Missing};
use flows::Kinds;
use futures_util::future::join_all;

use super::events::Events;
use super::side_streams;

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
    pub(super) services: Asked<SearchResult>,
    /// The messages in streams and buckets.
    pub(super) nats: SearchResult,
    /// The unfinished work, a line each.
    pub(super) open: Vec<String>,
    pub(super) events: Events,
    pub(super) sightings: Sightings,
}

impl Survey {
    /// The sum over all stores.
    pub(super) fn total(&self) -> SearchResult {
        let mut total = self.nats.clone();
        self.services.answered.values().for_each(|found| total.add(found.clone()));
        total
    }
}

impl<'a> Stores<'a> {
    /// An observer that is down leaves no trace, so one is expected unless it is skipped.
    pub(super) async fn discover(broker: &'a Broker, declared: &Declarations, skip: &[String]) -> anyhow::Result<Self> {
        let publishers = declared.catalogue.services.iter().filter(|entry| !entry.events.is_empty());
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

    /// Searches, and widens the plan to the flows, events and keys that it finds.
    pub(super) async fn survey_whole_flows(&self, plan: &mut Plan) -> anyhow::Result<Survey> {
        let mut searches = 0;
        let mut earlier = Sightings::default();
        loop {
            let mut survey = self.survey(plan).await?;
            let total = survey.total();
            let keys = survey.events.keys();
            if total.is_too_large() {
                return Err(Failure::usage(format!(
                    "one erasure takes at most {IDS_MAX} flows: check the value, or erase some flows with --flow first"
                )));
            }
            // The texts of a flow are not read again once it is in the plan. The fields of its other records do not matter then.
            survey.sightings.fields.append(&mut earlier.fields);
            survey.sightings.chosen.append(&mut earlier.chosen);
            searches += 1;
            let is_whole = total.flows.is_subset(&plan.query.flows) && total.events.is_subset(&plan.query.events);
            // A flow that only the last search found was not seen whole. It is left for the next erasure.
            if is_whole && keys == plan.keys || searches == SEARCHES_MAX {
                return Ok(survey);
            }
            plan.query.flows.extend(total.flows);
            plan.query.events.extend(total.events);
            plan.keys = keys;
            earlier = survey.sightings;
        }
    }

    pub(super) async fn survey(&self, plan: &Plan) -> anyhow::Result<Survey> {
        let request = Request { query: plan.query.clone(), order: None, cursor: None };
        let calls = plan.visits(None);
        let mut search = Search::within(&request, plan.scope())?;
        let ((services, seen), events) =
            tokio::join!(self.ask(&calls, |_| true), Events::find(self.broker, &self.kinds, &mut search));
        let events = events?;
        side_streams::visit(self.broker, &services, &mut search).await?;
        let mut open = events.open(self.broker, &self.kinds).await?;
        for (service, found) in &services.answered {
            open.extend(found.open.iter().map(|store| format!("{service} has unfinished work in {store}")));
        }
        search.sightings.add(seen, "");
        Ok(Survey { services, nats: search.found, open, events, sightings: search.sightings })
    }

    /// Every service records the whole order before any erases, or its recovery would take an erased event for a lost one. The
    /// services erase first, or reconcile would republish the events. The observer follows the stream, which it could otherwise
    /// still read them from.
    pub(super) async fn erase(&self, plan: &Plan, order: &Order, survey: &Survey) -> anyhow::Result<()> {
        const UNFINISHED: &str = "the erasure is unfinished";
        let records = plan.records(order, &survey.events.for_the_record()?);
        let visits = plan.visits(Some(order));
        let mut progress = Progress::new("erasing in the services", (records.len() + visits.len()) as u64);
        for (call, done) in records.chunks(1).chain(visits.chunks(1)).zip(1..) {
            all_answered(&self.ask(call, |name| name != OBSERVER).await.0.missing, UNFINISHED)?;
            progress.at(done);
        }
        drop(progress);
        let request = Request { query: plan.query.clone(), order: Some(order.clone()), cursor: None };
        side_streams::visit(self.broker, &survey.services, &mut Search::within(&request, plan.scope())?).await?;
        survey.events.delete(self.broker).await?;
        all_answered(&self.ask(&visits, |name| name == OBSERVER).await.0.missing, UNFINISHED)
    }

    async fn ask(&self, calls: &[Call], is_asked: impl Fn(&str) -> bool) -> (Asked<SearchResult>, Sightings) {
        let services = self.services.iter().filter(|service| is_asked(service));
        let answers = services.map(async |service| (service, self.all_pages(service, calls).await));
        let mut asked = Asked::without(Missing::default());
        let mut sightings = Sightings::default();
        for (service, answer) in join_all(answers).await {
            let found = answer.map(|(found, seen)| {
                sightings.add(seen, &format!("{service}/"));
                found
            });
            asked.take(service.clone(), found);
        }
        (asked, sightings)
    }

    async fn all_pages(&self, service: &str, calls: &[Call]) -> Result<(SearchResult, Sightings), RequestError> {
        let mut all = SearchResult::default();
        let mut seen = Sightings::default();
        for mut call in calls.iter().cloned() {
            loop {
                match control::ask_at(self.broker, &erasure::subject(service), &call.to_json()).await? {
                    Answer::Error(why) => return Err(refusal(why)),
                    Answer::Page { found, sightings, next } => {
                        all.add(found);
                        seen.add(*sightings, "");
                        call.request.cursor = next;
                    }
                }
                if call.request.cursor.is_none() || call.request.order.is_none() && all.is_too_large() {
                    break;
                }
            }
        }
        Ok((all, seen))
    }
}

fn refusal(why: String) -> RequestError {
    RequestError::Api { code: 500, description: why }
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
