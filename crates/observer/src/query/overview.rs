//! The overview and the graph.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use flows::{FlowState, display_name};

use crate::clock;
use crate::error::Error;
use crate::state::Observer;
use crate::store::{Activity, Category, Counted, Series, latency, minute_of};
use crate::view::{CauseCount, Graph, GraphEdge, GraphEvent, KindCount, Minute, Overview, StateCount, Time};

const MINUTES_SHOWN: i64 = 60;
/// The minutes that the graph's rates are taken over, the current one included.
const RATE_MINUTES: i64 = 5;

impl Observer {
    /// The overview, with what the flows that are on time wait for.
    ///
    /// # Errors
    /// When the database is unavailable.
    pub async fn overview(&self) -> Result<Overview, Error> {
        let status = self.status();
        let last = minute_of(clock::now());
        let first = last - MINUTES_SHOWN + 1;
        let categories = self.store.categories().await?;
        let activity = self.store.activity(first, last).await?;
        let by_state = sums(&categories, |category| Some(category.state.as_str()));
        let state = |state: FlowState| StateCount {
            state: state.as_str().to_owned(),
            count: by_state.get(state.as_str()).copied().unwrap_or_default(),
        };
        let kinds = sums(&categories, |category| Some((category.kind.clone(), category.state.clone()))).into_iter();
        let services = self.services_with_pauses().await.services;
        Ok(Overview {
            status,
            total: by_state.values().sum(),
            states: FlowState::ALL.map(state).into(),
            kinds: kinds.map(|((kind, state), count)| KindCount { kind, state, count }).collect(),
            causes: by_cause(&categories, Category::overdue_cause),
            minutes: (first..=last).map(|at| minute(at, &activity)).collect(),
            latency: latency(&activity),
            dead_letters: services.iter().map(|service| service.dead_letters).sum(),
            services,
            waiting: by_cause(&categories, Category::timely_cause),
        })
    }

    /// The declared graph, with current rates and failures.
    ///
    /// # Errors
    /// When the database is unavailable.
    pub async fn graph(&self) -> Result<Graph, Error> {
        let model = self.model();
        let services = self.services();
        let rates = self.rates().await?;
        let rate = |event: &str| rates.get(event).copied().unwrap_or_default();
        let mut events = Vec::<GraphEvent>::new();
        let mut edges = Vec::new();
        for entry in &model.declarations.services {
            for declared in &entry.events {
                let event = declared.event_type.qualified_name();
                if events.iter().all(|known| known.event != event) {
                    let roles = serde_json::from_value(serde_json::json!(declared.outcome)).unwrap_or_default();
                    let name = display_name(&event);
                    let service = entry.service.clone();
                    events.push(GraphEvent { per_minute: rate(&event), name, service, roles, event });
                }
            }
            let running = services.services.iter().filter(|service| service.name == entry.service);
            for reaction in &entry.reactions {
                let failures = running.clone().flat_map(|it| &it.subscribers).find(|it| it.name == reaction.subscriber);
                edges.push(GraphEdge {
                    from: reaction.on.split('.').next().unwrap_or_default().to_owned(),
                    event: reaction.on.clone(),
                    name: display_name(&reaction.on),
                    to: entry.service.clone(),
                    subscriber: reaction.subscriber.clone(),
                    emits: reaction.emits.clone(),
                    per_minute: rate(&reaction.on),
                    retrying: failures.map_or(0, |failures| failures.retrying),
                    dead_letters: failures.map_or(0, |it| self.heartbeats.dead_letters(&entry.service, it)),
                });
            }
        }
        let findings = model.declarations.findings.clone();
        Ok(Graph { status: services.status, services: services.services, events, edges, findings })
    }

    /// Events a minute, by name.
    async fn rates(&self) -> Result<BTreeMap<String, f64>, Error> {
        let now = clock::now();
        let first = minute_of(now) - RATE_MINUTES + 1;
        let minutes = (now.unix_millis() - first * 60_000) as f64 / 60_000.0;
        let mut by_type: BTreeMap<String, u64> = BTreeMap::new();
        for row in self.store.activity(first, minute_of(now)).await? {
            if row.series == Series::Published {
                *by_type.entry(row.label).or_default() += row.count;
            }
        }
        let mut rates: BTreeMap<String, f64> = BTreeMap::new();
        for (event_type, count) in &by_type {
            // An event that is published in two major versions happened once.
            let event = event_type.rsplit_once('.').map_or(event_type.as_str(), |(event, _major)| event);
            let rate = rates.entry(event.to_owned()).or_default();
            *rate = rate.max(*count as f64 / minutes);
        }
        Ok(rates)
    }
}

/// The flows that have such a cause, by cause and service, most frequent first.
fn by_cause(categories: &[Counted], cause: fn(&Category) -> Option<&str>) -> Vec<CauseCount> {
    let sums = sums(categories, |category| Some((cause(category)?.to_owned(), category.service.clone())));
    let mut causes =
        Vec::from_iter(sums.into_iter().map(|((cause, service), count)| CauseCount { cause, service, count }));
    causes.sort_by_key(|cause| Reverse(cause.count));
    causes
}

fn sums<'a, K: Ord>(categories: &'a [Counted], key: impl Fn(&'a Category) -> Option<K>) -> BTreeMap<K, u64> {
    let mut sums = BTreeMap::new();
    for Counted { category, flows, .. } in categories {
        if let Some(key) = key(category) {
            *sums.entry(key).or_default() += flows;
        }
    }
    sums
}

/// `activity` is sorted by minute.
fn minute(at: i64, activity: &[Activity]) -> Minute {
    let rows =
        &activity[activity.partition_point(|row| row.minute < at)..activity.partition_point(|row| row.minute <= at)];
    let count = |series| rows.iter().filter(|row| row.series == series).map(|row| row.count).sum();
    Minute {
        at: Time(clock::at(at * 60_000)),
        events: count(Series::Published),
        started: count(Series::Started),
        completed: count(Series::Completed),
        cancelled: count(Series::Cancelled),
        latency: latency(rows),
    }
}
