//! The geometry of a flow's timeline: a lane for each service, and in it a row for each event, redrive, discard, failed
//! delivery or open step.
//! Like events share a row, as do like deliveries.
//!
//! Horizontal positions are fractions from 0 to 1 and vertical ones are row numbers; the template scales both.

use std::collections::HashMap;

use flows::{fold_alike, fold_rounds};
use serde::Serialize;
use uuid::Uuid;

use crate::view::{Delivery, Event, ExpectedStep, LetterAct, StepParts, TimelinePage};

/// A wait is cut when it is this many times as long as the median one, and is drawn half as long as that.
const CUT_FROM: f64 = 8.0;
/// The narrowest step, as a share of all waits together: it leaves room for an arrowhead.
const NARROWEST: f64 = 0.05;
/// The least distance between two labels of the axis.
const TICK_DISTANCE: f64 = 0.14;

#[derive(Debug, Serialize)]
pub(super) struct Timeline<'a> {
    lanes: Vec<Lane<'a>>,
    /// From top to bottom.
    rows: Vec<Row<'a>>,
    ticks: Vec<Tick>,
    cuts: Vec<Cut>,
    /// The positions of the page's events, with like ones together.
    groups: Vec<Vec<usize>>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Lane<'a> {
    service: &'a str,
    first_row: usize,
    rows: usize,
}

#[derive(Debug, Serialize)]
struct Row<'a> {
    service: &'a str,
    #[serde(flatten)]
    subject: Subject<'a>,
    /// The like events, deliveries or scheduled events that it stands for. Its subject is the first.
    count: usize,
    x: f64,
    /// The row of the event that led to this one, where its arrow starts.
    cause: Option<usize>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Subject<'a> {
    /// `failed_attempts` are those of the subscriber that then published it. A redrive's own row shows those before it.
    Event {
        event: &'a Event,
        failed_attempts: u32,
        is_redriven: bool,
    },
    Act {
        act: &'a LetterAct,
    },
    /// A delivery that has not succeeded.
    Delivery {
        event: &'a Event,
        delivery: &'a Delivery,
    },
    Expected {
        step: &'a ExpectedStep,
        parts: Option<&'a StepParts>,
    },
}

#[derive(Debug, PartialEq, Serialize)]
struct Tick {
    x: f64,
    offset_ms: i64,
}

/// A wait that is drawn shorter than it was, so that it does not press everything else into a corner.
#[derive(Debug, PartialEq, Serialize)]
struct Cut {
    from: f64,
    to: f64,
    duration_ms: i64,
}

pub(super) fn draw(page: &TimelinePage) -> Timeline<'_> {
    let events = &page.events;
    let by_id: HashMap<Uuid, &Event> = events.iter().map(|event| (event.id, event)).collect();
    let cause_of = |event: &Event| by_id.get(&event.caused_by?).copied();
    let is_act = |event: &Event| page.acts.iter().any(|act| act.event_id == event.id);
    let groups = fold_rounds(events.iter().map(|event| {
        let likeness = (&event.event, &event.handler, cause_of(event).map(|cause| &cause.event));
        ((!is_act(event)).then_some(likeness), event.key == page.flow.key)
    }));
    let row_of: HashMap<Uuid, usize> =
        groups.iter().enumerate().flat_map(|(row, group)| group.iter().map(move |at| (events[*at].id, row))).collect();
    let firsts = || groups.iter().map(|group| &events[group[0]]);
    let causes: Vec<Option<usize>> = firsts().map(|event| row_of.get(&event.caused_by?).copied()).collect();
    let waiting = waiting(page, &row_of);

    // Where clocks disagree an effect can be older than its cause. It is still drawn after it.
    let mut times: Vec<i64> = Vec::new();
    for (event, cause) in firsts().zip(&causes) {
        let earliest = cause.and_then(|cause| times.get(cause).copied());
        times.push(event.offset_ms.max(earliest.unwrap_or(i64::MIN)));
    }
    let mut acts = acts(page, &row_of);
    for (row, offset_ms) in &acts {
        let earliest = row.cause.map_or(i64::MIN, |cause| times[cause]);
        times.push(earliest.max(*offset_ms));
    }
    if !waiting.is_empty() {
        times.push(times.iter().copied().fold(page.flow.age_ms, i64::max));
    }
    let Scale { positions, ticks, cuts } = Scale::of(&times);
    for ((row, _), x) in acts.iter_mut().zip(&positions[groups.len()..]) {
        row.x = *x;
    }

    let published = groups.iter().zip(causes).zip(positions).map(|((group, cause), x)| {
        let event = &events[group[0]];
        let count = group.len();
        let deliveries = cause_of(event).filter(|_| count == 1).into_iter().flat_map(|cause| &cause.deliveries);
        let own = deliveries.filter(|tried| tried.service == event.service && tried.subscriber == event.handler);
        let failed_attempts = own.map(|delivery| delivery.failed_attempts).sum();
        let mut redrives = page.redrives.iter().filter(|act| Some(act.event_id) == event.caused_by);
        let is_redriven = redrives.any(|act| act.service == event.service && act.subscriber == event.handler);
        Row {
            service: &event.service,
            subject: Subject::Event { event, failed_attempts, is_redriven },
            count,
            x,
            cause,
        }
    });
    let rows = published.chain(acts.into_iter().map(|(row, _)| row)).chain(waiting).collect();
    let (lanes, rows) = into_lanes(rows, &page.lanes);
    Timeline { lanes, rows, ticks, cuts, groups }
}

/// The rows of redrives and discards, each with its time since the flow's start. Their positions are still to be set.
fn acts<'a>(page: &'a TimelinePage, row_of: &HashMap<Uuid, usize>) -> Vec<(Row<'a>, i64)> {
    let acts = Vec::from_iter(page.redrives.iter().chain(&page.discards));
    let row = |group: Vec<usize>| {
        let act = acts[group[0]];
        let cause = row_of.get(&act.event_id).copied();
        let row = Row { service: &act.service, subject: Subject::Act { act }, count: group.len(), x: 0.0, cause };
        (row, act.at.0.unix_millis() - page.flow.started_at.0.unix_millis())
    };
    let groups = fold_alike(acts.iter().map(|act| Some((&act.service, &act.subscriber, &act.outcome, &act.who))));
    groups.into_iter().map(row).collect()
}

/// The rows that reach to the present: deliveries that have not succeeded, and open steps.
fn waiting<'a>(page: &'a TimelinePage, row_of: &HashMap<Uuid, usize>) -> Vec<Row<'a>> {
    let events = &page.events;
    let expected = &page.expected;
    let mut rows = Vec::new();
    let deliveries = events.iter().flat_map(|event| event.deliveries.iter().map(move |delivery| (event, delivery)));
    let unsettled = Vec::from_iter(deliveries.filter(|(_, it)| ["retrying", "parked", "dead"].contains(&&*it.state)));
    for group in fold_alike(unsettled.iter().map(|(_, it)| Some((&it.service, &it.subscriber, &it.state, &it.reason))))
    {
        let (event, delivery) = unsettled[group[0]];
        let subject = Subject::Delivery { event, delivery };
        let cause = row_of.get(&event.id).copied();
        rows.push(Row { service: &delivery.service, subject, count: group.len(), x: 1.0, cause });
    }
    for group in fold_alike(expected.iter().map(|step| Some((&step.expect, &step.because_of)))) {
        let step = &expected[group[0]];
        let parts = page.parts.iter().find(|parts| parts.step == *step);
        let latest = || events.iter().rfind(|event| step.because_of.contains(&event.event)).map(|event| event.id);
        let opener = parts.and_then(|parts| parts.open.first()).map(|part| part.event_id).or_else(latest);
        let subject = Subject::Expected { step, parts };
        let cause = opener.and_then(|id| row_of.get(&id).copied());
        rows.push(Row { service: &step.service, subject, count: group.len(), x: 1.0, cause });
    }
    rows
}

/// Sorts rows by service, and updates their causes to the new row numbers. A service without a row gets no lane.
fn into_lanes<'a>(rows: Vec<Row<'a>>, services: &[String]) -> (Vec<Lane<'a>>, Vec<Row<'a>>) {
    let mut numbered: Vec<(usize, Row<'a>)> = rows.into_iter().enumerate().collect();
    numbered.sort_by_key(|(_, row)| (services.iter().position(|service| service == row.service), row.service));
    let moved_to: HashMap<usize, usize> = numbered.iter().enumerate().map(|(new, (old, _))| (*old, new)).collect();
    let relink = |(_, row): (usize, Row<'a>)| Row { cause: row.cause.map(|cause| moved_to[&cause]), ..row };
    let rows: Vec<Row<'a>> = numbered.into_iter().map(relink).collect();
    let mut lanes = Vec::new();
    let mut first_row = 0;
    for lane in rows.chunk_by(|above, below| above.service == below.service) {
        lanes.push(Lane { service: lane[0].service, first_row, rows: lane.len() });
        first_row += lane.len();
    }
    (lanes, rows)
}

/// The time axis. It is linear, except that very short waits are widened and very long ones are cut.
struct Scale {
    /// One for each of the given times, in their order.
    positions: Vec<f64>,
    ticks: Vec<Tick>,
    cuts: Vec<Cut>,
}

impl Scale {
    fn of(times: &[i64]) -> Self {
        let mut order: Vec<usize> = (0..times.len()).collect();
        order.sort_by_key(|index| times[*index]);
        let waits: Vec<i64> = order.windows(2).map(|pair| times[pair[1]].saturating_sub(times[pair[0]])).collect();
        let mut sorted: Vec<i64> = waits.iter().copied().filter(|wait| *wait > 0).collect();
        sorted.sort_unstable();
        let longest = CUT_FROM * sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or(1) as f64;
        let shortened = |wait: &i64| if *wait as f64 > longest { longest / 2.0 } else { *wait as f64 };
        let narrowest = NARROWEST * waits.iter().map(shortened).sum::<f64>().max(1.0);
        let widths: Vec<f64> = waits.iter().map(|wait| shortened(wait).max(narrowest)).collect();
        let total: f64 = widths.iter().sum();

        let mut scale = Self { positions: vec![0.0; times.len()], ticks: Vec::new(), cuts: Vec::new() };
        scale.ticks.extend(order.first().map(|first| Tick { x: 0.0, offset_ms: times[*first] }));
        let mut passed = 0.0;
        for ((index, wait), width) in order.iter().skip(1).zip(waits).zip(widths) {
            let from = passed / total;
            passed += width;
            let x = passed / total;
            scale.positions[*index] = x;
            if wait as f64 > longest {
                scale.cuts.push(Cut { from, to: x, duration_ms: wait });
            }
            if scale.ticks.last().is_some_and(|last| x - last.x >= TICK_DISTANCE) {
                scale.ticks.push(Tick { x, offset_ms: times[*index] });
            }
        }
        scale
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_waits_are_drawn_to_scale_whatever_the_order_of_the_stream() {
        let scale = Scale::of(&[0, 30, 10, 40]);
        assert_eq!(scale.positions, [0.0, 0.75, 0.25, 1.0]);
        assert_eq!(scale.cuts, []);
    }

    #[test]
    fn an_hour_after_two_quick_steps_is_cut_and_leaves_them_a_third_of_the_width() {
        let scale = Scale::of(&[0, 10, 20, 3_600_020]);
        assert_eq!(scale.positions, [0.0, 1.0 / 6.0, 1.0 / 3.0, 1.0]);
        assert_eq!(scale.cuts, [Cut { from: 1.0 / 3.0, to: 1.0, duration_ms: 3_600_000 }]);
    }

    #[test]
    fn events_of_one_instant_stay_apart_and_a_single_one_is_at_the_start() {
        assert_eq!(Scale::of(&[5, 5, 5]).positions, [0.0, 0.5, 1.0]);
        assert_eq!(Scale::of(&[0]).positions, [0.0]);
        assert!(Scale::of(&[]).ticks.is_empty());
    }

    #[test]
    fn an_arrow_follows_its_cause_into_another_lane() {
        let step = ExpectedStep { service: String::new(), expect: Vec::new(), because_of: Vec::new(), due_in_ms: 0 };
        let row = |service, cause| Row {
            service,
            subject: Subject::Expected { step: &step, parts: None },
            count: 1,
            x: 0.0,
            cause,
        };
        let services = ["orders", "mailer", "payments"].map(str::to_owned);
        let (lanes, rows) =
            into_lanes(vec![row("orders", None), row("payments", Some(0)), row("orders", Some(1))], &services);
        let expected =
            [Lane { service: "orders", first_row: 0, rows: 2 }, Lane { service: "payments", first_row: 2, rows: 1 }];
        assert_eq!(lanes, expected);
        assert_eq!(rows.iter().map(|row| row.cause).collect::<Vec<_>>(), [None, Some(2), Some(0)]);
    }
}
