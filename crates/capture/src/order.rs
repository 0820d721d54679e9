//! The order of a service's transactions in a flow, from the times that it reports.

use crate::protocol::Part;
use crate::{Flow, StoredEvent, Turn};

/// The turns of one service in a flow; none when they followed stream order, or when the service has no times.
///
/// A transaction that published is placed by its outbox row, which was written under its locks. So of two that raced for
/// a row, the one that won comes first even if it began later.
pub fn turns(flow: &Flow, service: &str, subscribers: &[String], part: &Part) -> Vec<Turn> {
    let mut timed = timed(flow, service, subscribers, part);
    if timed.is_sorted_by_key(|(at, _)| *at) {
        return Vec::new();
    }
    timed.sort_by_key(|(at, _)| *at);
    timed.into_iter().zip(1..).map(|((_, turn), position)| Turn { position, ..turn }).collect()
}

/// The transactions of one service in stream order, each with its time in microseconds.
pub(crate) fn timed(flow: &Flow, service: &str, subscribers: &[String], part: &Part) -> Vec<(i64, Turn)> {
    let published_at = |event: &StoredEvent| part.published.iter().find(|row| row.id == event.id()).map(|row| row.at);
    let mut timed: Vec<(i64, Turn)> = Vec::new();
    let mut add = |at: i64, event: &StoredEvent, name: &str| {
        let event = event.occurrence();
        if !timed.iter().any(|(_, turn)| turn.event == event && turn.name == name) {
            timed.push((at, Turn { event, service: service.to_owned(), name: name.to_owned(), position: 0 }));
        }
    };
    for event in &flow.events {
        let is_reaction = !event.is_scheduled() && subscribers.iter().any(|name| name == event.emitter());
        if event.service() == service && !is_reaction {
            let began = event.metadata().time.unix_millis().saturating_mul(1_000);
            add(published_at(event).unwrap_or(began), event, &publishing_turn(event));
        }
        for (delivery, settled_at) in part.deliveries.iter().filter(|(known, _)| known.event == event.occurrence()) {
            let is_result = |result: &&StoredEvent| {
                result.emitter() == delivery.subscriber
                    && !result.is_scheduled()
                    && flow.cause_of(result).is_some_and(|cause| cause.occurrence() == delivery.event)
            };
            if let Some(at) = flow.events.iter().filter(is_result).find_map(published_at).or(*settled_at) {
                add(at, event, &delivery.subscriber);
            }
        }
    }
    timed
}

/// The name of the turn in which a request, a timer or the scheduler published an event. The scheduler's is set apart, because the
/// subscriber that scheduled an event may also consume it.
pub fn publishing_turn(event: &StoredEvent) -> String {
    if event.is_scheduled() { format!("{}:due", event.emitter()) } else { event.emitter().to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Published;
    use crate::samples::{delivery, event, id};
    use crate::{Ending, Flow};

    /// A seat is booked (2) while the trip is being called off (3), and `trips` gets the booking after that.
    fn race(booking_settled_at: i64) -> Vec<(u128, usize)> {
        let events = vec![
            event(1, "trips.requested", "request", None, "{}"),
            event(2, "seats.booked", "book", Some(1), "{}"),
            event(3, "trips.called_off", "call-off", None, "{}"),
        ];
        let published = [(1, 10), (3, 30)].map(|(n, at)| Published { id: id(n), sequence: 0, at }).into();
        let deliveries = vec![(delivery("trips", "confirm", 2, Ending::NoEffect), Some(booking_settled_at))];
        let part = Part { deliveries, published, ..Part::default() };
        let turns = turns(&Flow { events, ..Flow::default() }, "trips", &["confirm".to_owned()], &part);
        turns.iter().map(|turn| (turn.event.as_u128(), turn.position)).collect()
    }

    #[test]
    fn only_an_order_that_is_not_the_streams_is_recorded() {
        assert_eq!(race(20), []);
        assert_eq!(race(40), [(1, 1), (3, 2), (2, 3)]);
    }
}
