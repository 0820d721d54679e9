//! Compares the outcomes of a run's orders with the intended ones. Does no I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use cli_base::output::duration;
use serde::Serialize;
use uuid::Uuid;

use super::mix::Kind;
use super::send::Sent;
use super::watch::{EventsByFlow, Seen};

/// The maximum number of wrong orders, and of refusals, that the report lists.
const NAMED: usize = 20;

/// The result of a run.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Report {
    /// Orders that were placed.
    sent: usize,
    /// Requests that have changed nothing, for orders and for cancellations.
    refused: usize,
    /// The errors of the first refused requests.
    refusals: Vec<String>,
    /// Requests that got no answer, or lost their commit's. Their orders may have been placed, and are not followed.
    unknown: usize,
    /// The errors of the first of those.
    doubts: Vec<String>,
    /// Orders by how they ended.
    ended: BTreeMap<Kind, usize>,
    /// Orders without a terminal event in the stream.
    unfinished: usize,
    /// The first orders that did not end as intended.
    wrong: Vec<Wrong>,
    /// The total number of orders that did not end as intended.
    wrong_count: usize,
    /// Orders placed per second.
    rate: f64,
    /// The time from an order's creation until its terminal event was stored.
    latency: Option<Latency>,
    /// The latency by outcome.
    latency_by_end: BTreeMap<Kind, Latency>,
}

/// An order that did not end as intended.
#[derive(Debug, PartialEq, Serialize)]
struct Wrong {
    order_id: Uuid,
    meant: Kind,
    /// The last event, with its reason if it has one.
    found: String,
}

/// Latency percentiles, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct Latency {
    p50_ms: i64,
    p95_ms: i64,
    p99_ms: i64,
    max_ms: i64,
}

/// Counts the orders that have ended.
pub(super) fn ended(sent: &[Sent], events: &EventsByFlow) -> usize {
    sent.iter().filter(|sent| events.get(&sent.order_id).is_some_and(|seen| end(seen).is_some())).count()
}

/// The flow's terminal event, provided that all required compensations are also present.
fn end(events: &[Seen]) -> Option<&Seen> {
    let has = |name: &str| events.iter().any(|seen| seen.event == name);
    let end = events.iter().find(|seen| matches!(&*seen.event, "orders.order_confirmed" | "orders.order_cancelled"))?;
    let cancelled = end.event == "orders.order_cancelled";
    // A cancelled flow has ended only when its earlier effects are undone.
    let owes_refund = cancelled && has("payments.payment_processed") && !has("payments.refund_issued");
    let owes_release = cancelled && has("inventory.inventory_reserved") && !has("inventory.inventory_released");
    (!owes_refund && !owes_release).then_some(end)
}

fn kind(end: &Seen) -> Option<Kind> {
    match (&*end.event, end.reason.as_deref()) {
        ("orders.order_confirmed", _) => Some(Kind::Confirmed),
        (_, Some("payment_declined")) => Some(Kind::Declined),
        (_, Some("out_of_stock")) => Some(Kind::OutOfStock),
        (_, Some("customer")) => Some(Kind::Cancelled),
        _ => None,
    }
}

impl Report {
    pub(super) fn new(sent: Vec<Sent>, refused: Vec<String>, events: &EventsByFlow, sent_in: Duration) -> Self {
        let mut report = Self {
            sent: sent.len(),
            refused: refused.len(),
            refusals: refused.into_iter().take(NAMED).collect(),
            unknown: 0,
            doubts: Vec::new(),
            ended: BTreeMap::new(),
            unfinished: 0,
            wrong: Vec::new(),
            wrong_count: 0,
            rate: sent.len() as f64 / sent_in.as_secs_f64().max(f64::EPSILON),
            latency: None,
            latency_by_end: BTreeMap::new(),
        };
        let mut times: BTreeMap<Kind, Vec<i64>> = BTreeMap::new();
        for order in sent {
            report.take(order, events.get(&order.order_id).map(Vec::as_slice).unwrap_or_default(), &mut times);
        }
        report.latency = Latency::of(times.values().flatten().copied().collect());
        report.latency_by_end =
            times.into_iter().filter_map(|(kind, times)| Some((kind, Latency::of(times)?))).collect();
        report
    }

    /// Adds the errors of the requests whose outcome is unknown.
    pub(super) fn with_unknown(self, errors: Vec<String>) -> Self {
        Self { unknown: errors.len(), doubts: errors.into_iter().take(NAMED).collect(), ..self }
    }

    fn take(&mut self, order: Sent, events: &[Seen], times: &mut BTreeMap<Kind, Vec<i64>>) {
        let Some(end) = end(events) else {
            self.unfinished += 1;
            return self.record_wrong(order, events.last());
        };
        let found = kind(end);
        if let Some(kind) = found {
            *self.ended.entry(kind).or_default() += 1;
            let begun = events.iter().find(|seen| seen.event == "orders.order_created").unwrap_or(end);
            times.entry(kind).or_default().push(end.stored_at.unix_millis() - begun.time.unix_millis());
        }
        if found != Some(order.meant) {
            self.record_wrong(order, Some(end));
        }
    }

    fn record_wrong(&mut self, order: Sent, last: Option<&Seen>) {
        self.wrong_count += 1;
        if self.wrong.len() < NAMED {
            let found = match last {
                None => "no event".to_owned(),
                Some(Seen { event, reason: None, .. }) => event.clone(),
                Some(Seen { event, reason: Some(reason), .. }) => format!("{event} ({reason})"),
            };
            self.wrong.push(Wrong { order_id: order.order_id, meant: order.meant, found });
        }
    }

    /// Whether every order was accepted and ended as intended.
    pub(super) fn all_right(&self) -> bool {
        self.refused == 0 && self.unknown == 0 && self.wrong_count == 0
    }
}

impl Latency {
    /// Computes nearest-rank percentiles over all measurements.
    fn of(mut times: Vec<i64>) -> Option<Self> {
        times.sort_unstable();
        let rank = |percent: usize| (times.len() * percent).div_ceil(100).saturating_sub(1);
        let at = |percent: usize| times.get(rank(percent)).copied();
        Some(Self { p50_ms: at(50)?, p95_ms: at(95)?, p99_ms: at(99)?, max_ms: *times.last()? })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} orders sent, {:.1} a second; {} refused", self.sent, self.rate, self.refused)?;
        self.refusals.iter().take(3).try_for_each(|why| writeln!(f, "  refused: {why}"))?;
        if let Some(first) = self.doubts.first() {
            writeln!(f, "  {} more may have been done, such as {first}", self.unknown)?;
        }
        for kind in Kind::ALL {
            let count = self.ended.get(&kind).copied().unwrap_or_default();
            write!(f, "  {:<12}  {count:>6}", kind.word())?;
            self.latency_by_end.get(&kind).iter().try_for_each(|latency| write!(f, "  {latency}"))?;
            writeln!(f)?;
        }
        writeln!(f, "  {:<12}  {:>6}", "unfinished", self.unfinished)?;
        self.latency.iter().try_for_each(|latency| writeln!(f, "to the end     {latency}"))?;
        for wrong in &self.wrong {
            writeln!(f, "WRONG: order {} was to be {}, and is {}", wrong.order_id, wrong.meant.word(), wrong.found)?;
        }
        match self.wrong_count {
            0 => write!(f, "every order ended as intended"),
            wrong => write!(f, "{wrong} orders did not end as intended"),
        }
    }
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [p50, p95, p99, max] = [self.p50_ms, self.p95_ms, self.p99_ms, self.max_ms].map(duration);
        write!(f, "p50 {p50}, p95 {p95}, p99 {p99}, max {max}")
    }
}
