//! The text behind `/metrics`.

use metrics::{Key, Label, Level, Metadata, Recorder};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

use crate::store::{Counted, DEAD_LETTER, Finished, PartCount};
use crate::view::{Freshness, Status};

/// A name and its help text.
type Metric = (&'static str, &'static str);

const FLOWS: Metric = ("observer_flows", "Flows by kind and state");
const OVERDUE: Metric = ("observer_overdue_flows", "Late and stuck flows by cause, and by the service that has to act");
const WAITING: Metric = ("observer_waiting_flows", "Open flows that are on time, by what they wait for");
const BLOCKED: Metric = ("observer_blocked_flows", "Flows in any state whose cause is a dead letter");
const PARTS: Metric = ("observer_overdue_parts", "Parts of the late, stuck and blocked flows");
const ANSWERED: Metric = ("observer_overdue_parts_answered", "Parts of those flows that have their answer");
const LIVE: Metric = ("observer_live", "1 while the observer follows the stream, 0 while it catches up or cannot");
const LAG: Metric = ("observer_lag_events", "Messages of the stream that the observer has not read yet");
const DURATION: Metric = ("observer_flow_duration_seconds", "Time from the first event of a flow to its last");
const EVENTS: Metric = ("observer_events_total", "Events written to the read model");
const RESETS: Metric = ("observer_resets_total", "Rebuilds of the read model");

const DURATION_BUCKETS: [f64; 15] =
    [0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 1_800.0, 7_200.0, 86_400.0];
const METADATA: Metadata<'static> = Metadata::new("observer", Level::INFO, None);

/// The counters of this process. They are not global, because `meshctl dev` runs other things in it.
#[derive(Debug)]
pub(crate) struct Metrics(PrometheusRecorder);

impl Metrics {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let recorder = PrometheusBuilder::new().set_buckets(&DURATION_BUCKETS)?.build_recorder();
        recorder.describe_histogram(DURATION.0.into(), None, DURATION.1.into());
        for (name, help) in [EVENTS, RESETS] {
            recorder.describe_counter(name.into(), None, help.into());
        }
        Ok(Self(recorder))
    }

    pub(crate) fn events(&self, count: usize) {
        self.0.register_counter(&key(EVENTS, &[]), &METADATA).increment(count as u64);
    }

    pub(crate) fn reset(&self, reason: &str) {
        self.0.register_counter(&key(RESETS, &[("reason", reason)]), &METADATA).increment(1);
    }

    pub(crate) fn finished(&self, flow: &Finished) {
        let key = key(DURATION, &[("kind", &flow.kind), ("state", &flow.state)]);
        self.0.register_histogram(&key, &METADATA).record(flow.duration_ms as f64 / 1_000.0);
    }

    /// Folds the recorded samples into their buckets, which otherwise happens only on a scrape.
    pub(crate) fn upkeep(&self) {
        self.0.handle().run_upkeep();
    }

    pub(crate) fn render(&self, status: &Status, categories: &[Counted], parts: &[PartCount]) -> String {
        // A recorder for each scrape, so that a series disappears with its last flow.
        let gauges = PrometheusBuilder::new().build_recorder();
        let add = |metric: Metric, labels: &[(&'static str, &str)], value: f64| {
            let (name, help) = metric;
            gauges.describe_gauge(name.into(), None, help.into());
            gauges.register_gauge(&key(metric, labels), &METADATA).increment(value);
        };
        add(LIVE, &[], f64::from(status.state == Freshness::Live));
        add(LAG, &[], status.behind as f64);
        for Counted { category, flows, .. } in categories {
            let kind = ("kind", category.kind.as_deref().unwrap_or_default());
            let state = ("state", &*category.state);
            add(FLOWS, &[kind, state], *flows as f64);
            let service = ("service", category.service.as_deref().unwrap_or_default());
            if let Some(cause) = category.overdue_cause() {
                add(OVERDUE, &[kind, state, ("cause", cause), service], *flows as f64);
            }
            if let Some(cause) = category.timely_cause() {
                add(WAITING, &[kind, ("cause", cause), service], *flows as f64);
            }
            if category.cause.as_deref() == Some(DEAD_LETTER) {
                add(BLOCKED, &[kind, state, ("cause", DEAD_LETTER), service], *flows as f64);
            }
        }
        for PartCount { kind, service, parts, answered } in parts {
            let labels =
                [("kind", kind.as_deref().unwrap_or_default()), ("service", service.as_deref().unwrap_or_default())];
            add(PARTS, &labels, *parts as f64);
            add(ANSWERED, &labels, *answered as f64);
        }
        gauges.handle().render() + &self.0.handle().render()
    }
}

fn key((name, _): Metric, labels: &[(&'static str, &str)]) -> Key {
    Key::from_parts(name, labels.iter().map(|(name, value)| Label::new(*name, value.to_string())).collect::<Vec<_>>())
}
