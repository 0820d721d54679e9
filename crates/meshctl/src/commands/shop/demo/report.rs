//! Checks and reports the outcome of the demo's orders.

use std::fmt;

use serde::Serialize;
use serde_json::json;

use super::scenario::Scenario;
use crate::commands::demo_run::DemoRun;
use crate::commands::shop::demo_data::{CURRENCY, SCALE};
use crate::commands::shop::http::Order;
use flows::Timeline;
use flows::summary::money;

/// All four orders.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(super) orders: Vec<Ended>,
}

/// How one order ended.
#[derive(Debug, Serialize)]
pub(super) struct Ended {
    /// The scenario's title.
    pub(super) title: &'static str,
    /// The order's final state.
    pub(super) order: Order,
    /// The timeline of the order's flow.
    pub(super) timeline: Option<Timeline>,
    /// The order's effects.
    #[serde(flatten)]
    pub(super) moved: Moved,
    /// The deviations from the expected outcome.
    pub(super) problems: Vec<String>,
}

/// An order's effect on money, stock and mails.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Moved {
    /// The decrease of the customer's balance, in minor units.
    pub(super) charged: i64,
    /// The increase in reserved units.
    pub(super) reserved: i64,
    /// The number of mails sent to the customer.
    pub(super) mails: usize,
}

/// The events that trigger a mail to the customer.
const MAILED_EVENTS: [&str; 3] = ["orders.order_confirmed", "orders.order_cancelled", "payments.refund_issued"];

impl From<Report> for DemoRun<Report> {
    fn from(report: Report) -> Self {
        let orders = || report.orders.iter().map(|ended| &ended.order);
        let out_of_stock = orders().find(|order| order.cancel_reason.as_deref() == Some("out_of_stock"));
        Self {
            passed: report.orders.iter().all(|ended| ended.problems.is_empty()),
            flows: orders().map(|order| order.order_id).collect(),
            to_replay: out_of_stock.map(|order| order.order_id),
            report,
        }
    }
}

impl Ended {
    /// Compares an order's outcome with the scenario's expectations.
    pub(super) fn new(scenario: &Scenario, order: Order, timeline: Option<Timeline>, moved: Moved) -> Self {
        let Moved { charged, reserved, mails } = moved;
        let expected_mails = scenario.events.iter().filter(|event| MAILED_EVENTS.contains(event)).count();
        let mut problems = Vec::new();
        let mut expect = |right: bool, problem: String| {
            if !right {
                problems.push(problem);
            }
        };
        expect(order.status == scenario.status, format!("it is {}, not {}", order.status, scenario.status));
        let reason = order.cancel_reason.as_deref();
        expect(reason == scenario.reason, format!("its reason is {reason:?}, not {:?}", scenario.reason));
        expect(charged == scenario.charged, format!("it costs {charged}, not {}", scenario.charged));
        expect(reserved == scenario.reserved, format!("it keeps {reserved} reserved, not {}", scenario.reserved));
        expect(mails == expected_mails, format!("its customer was sent {mails} mails, not {expected_mails}"));
        match &timeline {
            None => expect(false, "the stream has no event of it".to_owned()),
            Some(timeline) => {
                let events = event_names(timeline);
                let expected = sorted(scenario.events.to_vec());
                expect(
                    events == expected,
                    format!("its events are {}, not {}", events.join(", "), expected.join(", ")),
                );
                expect(timeline.finished, "its flow is not finished".to_owned());
                timeline.anomalies.iter().for_each(|anomaly| expect(false, anomaly.clone()));
            }
        }
        Self { title: scenario.title, order, timeline, moved, problems }
    }
}

/// The names of a flow's events, sorted.
pub(super) fn event_names(timeline: &Timeline) -> Vec<&str> {
    sorted(timeline.events.iter().map(::flows::TimelineEvent::qualified_name).collect())
}

fn sorted(mut names: Vec<&str>) -> Vec<&str> {
    names.sort_unstable();
    names
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, order) in self.orders.iter().enumerate() {
            writeln!(f, "{}. {order}", number + 1)?;
        }
        let right = self.orders.iter().filter(|order| order.problems.is_empty()).count();
        match self.orders.len() {
            all if all == right => write!(f, "All {all} orders ended right: events, money and stock agree."),
            all => write!(f, "{right} of {all} orders ended right."),
        }
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n", self.title.to_uppercase())?;
        self.timeline.iter().try_for_each(|timeline| writeln!(f, "{timeline}"))?;
        let charged = json!({ "minor": self.moved.charged, "currency": CURRENCY, "scale": SCALE });
        let charged = money(&charged).unwrap_or_default();
        let Moved { reserved, mails, .. } = self.moved;
        writeln!(f, "The customer paid {charged} in all; pieces reserved: {reserved}; mails sent: {mails}.")?;
        self.problems.iter().try_for_each(|problem| writeln!(f, "WRONG: {problem}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::super::scenario::ALL;
    use super::*;

    fn order(status: &str, reason: Option<&str>) -> Order {
        let order = json!({ "order_id": Uuid::nil(), "status": status, "cancel_reason": reason });
        serde_json::from_value(order).unwrap()
    }

    #[test]
    fn every_way_to_end_wrong_is_a_problem() {
        let [confirmed, _, refunded, _] = ALL;
        let problems = |scenario: &Scenario, order: Order, (charged, reserved, mails): (i64, i64, usize)| {
            Ended::new(scenario, order, None, Moved { charged, reserved, mails }).problems
        };
        let no_events = "the stream has no event of it";
        assert_eq!(problems(&confirmed, order("confirmed", None), (1_999, 1, 1)), [no_events]);
        assert_eq!(
            problems(&confirmed, order("pending", None), (0, 0, 0)),
            [
                "it is pending, not confirmed",
                "it costs 0, not 1999",
                "it keeps 0 reserved, not 1",
                "its customer was sent 0 mails, not 1",
                no_events
            ]
        );
        assert_eq!(
            problems(&refunded, order("cancelled", Some("deadline")), (1_999, 0, 2)),
            ["its reason is Some(\"deadline\"), not Some(\"out_of_stock\")", "it costs 1999, not 0", no_events]
        );
    }

    #[test]
    fn one_wrong_order_makes_the_demonstration_wrong() {
        let [confirmed, ..] = ALL;
        let wrong = Ended::new(&confirmed, order("pending", None), None, Moved { charged: 0, reserved: 0, mails: 0 });
        let run = DemoRun::from(Report { orders: vec![wrong] });
        assert!(!run.passed);
        let text = run.report.to_string();
        assert!(text.contains("WRONG: it is pending, not confirmed") && text.ends_with("0 of 1 orders ended right."));
    }
}
