//! Compares a replayed flow with the captured one. Ids are derived, so events are paired by id. Times are not compared.

use std::collections::BTreeSet;

use envelope::json::{Json, same_number};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use crate::clock::{Clock, Drift};
use crate::silent::SilentRequest;
use crate::{Delivery, Ending, Flow, Header, Replayed, Services, StoredEvent, varying};

/// One difference between a capture and its replay.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Difference {
    /// In which service.
    pub service: String,
    /// Its subscriber, operation or timer.
    pub subscriber: String,
    /// The type of the event that it published, or of the one that it got when `field` is `delivery`. For `request`, the route.
    pub event: String,
    /// The id of that event.
    pub event_id: Uuid,
    /// `type`, `key`, `cause`, `data` or a path below it, `delivery`, or `request` for one that had published nothing.
    /// For what a step has written, it is `rows.<table>` or a path below that.
    pub field: String,
    /// The captured value; null for none. A long number is rounded here, and exact in the text and the JSON of a report.
    #[serde(skip)]
    pub captured: Value,
    /// The replayed value, likewise.
    #[serde(skip)]
    pub replayed: Value,
    #[serde(rename = "captured")]
    pub(crate) exact_captured: Json,
    #[serde(rename = "replayed")]
    pub(crate) exact_replayed: Json,
    /// Why a request or timer could not be redone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the values are dates that another time zone or the calendar could have moved apart.
    #[serde(skip)]
    pub may_be_the_clock: bool,
}

impl Difference {
    /// Begins the field of a difference in the rows that a step has written.
    pub const ROWS: &str = "rows.";

    /// A difference at `path` in the rows that `handler` has written for the occurrence `event`, which one of `flows` has.
    pub fn in_rows(
        flows: [&Flow; 2],
        (service, handler, event): (&str, &str, Uuid),
        path: &str,
        [old, new]: [Json; 2],
    ) -> Self {
        let known = flows.iter().flat_map(|flow| &flow.events).find(|it| it.occurrence() == event);
        Self {
            service: service.to_owned(),
            subscriber: handler.to_owned(),
            event: known.map_or_else(|| "(none)".to_owned(), |event| event.metadata().event_type.to_string()),
            event_id: known.map_or(event, StoredEvent::id),
            field: format!("{}{path}", Self::ROWS),
            captured: rounded(&old),
            replayed: rounded(&new),
            exact_captured: old,
            exact_replayed: new,
            error: None,
            may_be_the_clock: false,
        }
    }
}

/// Sorts differences: by the step of the replay, and within one a failure before what follows from it.
type Rank = (usize, u8);

/// A field that a replay has given another value.
pub(crate) struct Change {
    path: String,
    captured: Json,
    replayed: Json,
}

/// All differences, in causal order. `header` lists the services whose deliveries were captured.
pub fn compare(captured: &Flow, header: Option<&Header>, replayed: &Replayed, services: &Services) -> Vec<Difference> {
    let mut found = events(captured, replayed);
    found.extend(deliveries(captured, header, replayed, services));
    found.extend(replayed.refused.iter().map(|(request, why)| refusal(replayed, request, why)));
    found.sort_by_key(|(rank, _)| *rank);
    found.into_iter().map(|(_, difference)| difference).collect()
}

fn events(captured: &Flow, replayed: &Replayed) -> Vec<(Rank, Difference)> {
    let of = |event: &StoredEvent, Change { path: field, captured, replayed: now }: Change| Difference {
        service: event.service().to_owned(),
        subscriber: event.emitter().to_owned(),
        event: event.metadata().event_type.to_string(),
        event_id: event.id(),
        field,
        captured: rounded(&captured),
        replayed: rounded(&now),
        exact_captured: captured,
        exact_replayed: now,
        error: replayed.not_redone.get(&event.id()).cloned(),
        may_be_the_clock: false,
    };
    let type_of = |event: &StoredEvent| Json::String(event.metadata().event_type.to_string());
    let mut found = Vec::new();
    let varying = captured.notes().varying;
    for new in &replayed.flow.events {
        let rank = (replayed.published_in.get(&new.id()).copied().unwrap_or_default(), 1);
        let difference = match captured.event(new.id()) {
            None => Some(of(new, Change { path: "type".to_owned(), captured: Json::Null, replayed: type_of(new) })),
            // The replay knows the event's emitter even when a plain log does not.
            Some(old) => {
                first_change((captured, old), (&replayed.flow, new), &varying).map(|(drift, change)| Difference {
                    subscriber: new.emitter().to_owned(),
                    may_be_the_clock: drift == Drift::Possible,
                    ..of(old, change)
                })
            }
        };
        found.extend(difference.map(|difference| (rank, difference)));
    }
    for old in captured.events.iter().filter(|old| replayed.flow.event(old.id()).is_none()) {
        let cause = captured.cause_of(old);
        let step = [Some(old), cause]
            .into_iter()
            .flatten()
            .find_map(|about| step_of(replayed, old.service(), old.emitter(), about.occurrence()));
        // Without a step its subscriber is gone, or its cause did not come either.
        let step = step.or_else(|| replayed.published_in.get(&cause?.id()).copied()).unwrap_or(usize::MAX);
        found.push((
            (step, 1),
            of(old, Change { path: "type".to_owned(), captured: type_of(old), replayed: Json::Null }),
        ));
    }
    found
}

fn refusal(replayed: &Replayed, request: &SilentRequest, why: &str) -> (Rank, Difference) {
    let step = step_of(replayed, &request.service, &request.operation, request.id).unwrap_or(usize::MAX);
    let difference = Difference {
        service: request.service.clone(),
        subscriber: request.operation.clone(),
        event: request.route.clone(),
        event_id: request.id,
        field: "request".to_owned(),
        captured: "accepted".into(),
        replayed: why.into(),
        exact_captured: Json::String("accepted".to_owned()),
        exact_replayed: Json::String(why.to_owned()),
        error: None,
        may_be_the_clock: false,
    };
    ((step, 0), difference)
}

fn step_of(replayed: &Replayed, service: &str, name: &str, event: Uuid) -> Option<usize> {
    let mut turns = replayed.flow.turns.iter();
    turns.find(|turn| turn.event == event && turn.service == service && turn.name == name).map(|turn| turn.position)
}

/// The first field in which two events of one id differ, and which the clock explains least.
fn first_change(
    old: (&Flow, &StoredEvent),
    new: (&Flow, &StoredEvent),
    varying: &BTreeSet<String>,
) -> Option<(Drift, Change)> {
    let (captured_flow, captured_event) = old;
    let (_, replayed_event) = new;
    let clock = Clock::new(captured_flow.events.iter().map(StoredEvent::stored_at), replayed_event.stored_at());
    let drift = |change: &Change| match name_of_value(captured_event, change) {
        Some(_) => clock.drift(&change.captured.to_string(), &change.replayed.to_string()),
        None => Drift::Unrelated,
    };
    let changes = stable_changes(old, new, varying).into_iter().map(|change| (drift(&change), change));
    changes.filter(|(drift, _)| *drift != Drift::Explained).min_by_key(|(drift, _)| *drift)
}

/// The fields in which two events of one id differ. Of a `varying` field it only counts whether it is there.
pub(crate) fn stable_changes(
    old: (&Flow, &StoredEvent),
    new: (&Flow, &StoredEvent),
    varying: &BTreeSet<String>,
) -> Vec<Change> {
    let (_, captured_event) = old;
    let mut changes = changes(old, new, varying);
    changes.retain(|change| name_of_value(captured_event, change).is_none_or(|name| !varying.contains(&name)));
    changes
}

/// The fields to which two runs of a flow have given different values or another order, in the events of the services that
/// `counts` accepts.
pub fn varying_fields(one: &Flow, other: &Flow, counts: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for event in one.events.iter().filter(|event| counts(event.service())) {
        let is_alike = |again: &&StoredEvent| again.metadata().event_type == event.metadata().event_type;
        let Some(again) = other.event(event.id()).filter(is_alike) else { continue };
        varying::learn(&name_of_body(event), &body_of(event), &body_of(again), &mut found);
        let rest = changes((one, event), (other, again), &found);
        found.extend(rest.iter().filter_map(|change| name_of_value(event, change)));
    }
    found
}

/// The name and the captured text of each varying value that the replay has made anew.
pub(crate) fn redrawn_values<'a>(captured: &'a Flow, replayed: &Flow) -> Vec<(&'a StoredEvent, String, String)> {
    let mut redrawn = Vec::new();
    let varying = captured.notes().varying;
    for old in &captured.events {
        let Some(new) = replayed.event(old.id()) else { continue };
        for change in changes((captured, old), (replayed, new), &varying) {
            if let Some(name) = name_of_value(old, &change).filter(|name| varying.contains(name)) {
                redrawn.push((
                    old,
                    name,
                    change.captured.as_str().map_or_else(|| change.captured.to_string(), str::to_owned),
                ));
            }
        }
    }
    redrawn
}

/// Names a field of the body, or the key, that has a plain value on both sides. The items of a list share one name.
fn name_of_value(event: &StoredEvent, Change { path, captured, replayed }: &Change) -> Option<String> {
    let without_indices = Vec::from_iter(path.split(['[', ']']).step_by(2)).join("[]");
    ((path == "key" || path.starts_with("data.")) && varying::is_plain(captured) && varying::is_plain(replayed))
        .then(|| format!("{} {without_indices}", event.metadata().event_type))
}

fn name_of_body(event: &StoredEvent) -> String {
    format!("{} data", event.metadata().event_type)
}

fn body_of(event: &StoredEvent) -> Json {
    let body = &event.raw().body;
    Json::parse(body).unwrap_or_else(|_| Json::String(String::from_utf8_lossy(body).into_owned()))
}

/// All fields in which two events of one id differ, once the lists of a `varying` order are sorted.
fn changes(old: (&Flow, &StoredEvent), new: (&Flow, &StoredEvent), varying: &BTreeSet<String>) -> Vec<Change> {
    let compared = |(flow, event): (&Flow, &StoredEvent)| {
        let metadata = event.metadata();
        // Whichever dual-published version of the cause was delivered, it is the same cause.
        let cause = flow.cause_of(event).map(StoredEvent::occurrence).or(metadata.causation_id);
        let cause = cause.map_or(Json::Null, |id| Json::String(id.to_string()));
        let data = varying::sorted(&name_of_body(event), &body_of(event), varying);
        [Json::String(metadata.event_type.to_string()), Json::String(metadata.key.clone()), cause, data]
    };
    let old = compared(old);
    let new = compared(new);
    let fields = ["type", "key", "cause", "data"].into_iter().zip(old.iter().zip(&new));
    fields.flat_map(|(name, (old, new))| changes_below(name, old, new)).collect()
}

/// A null field is an absent one, as it is for a subscriber.
fn changes_below(path: &str, old: &Json, new: &Json) -> Vec<Change> {
    let below = |path: String, old: Option<&Json>, new: Option<&Json>| {
        changes_below(&path, old.unwrap_or(&Json::Null), new.unwrap_or(&Json::Null))
    };
    match (old, new) {
        (Json::Object(before), Json::Object(after)) => {
            let names: BTreeSet<&String> = before.iter().chain(after).map(|(name, _)| name).collect();
            names.into_iter().flat_map(|name| below(format!("{path}.{name}"), old.get(name), new.get(name))).collect()
        }
        (Json::Array(before), Json::Array(after)) => (0..before.len().max(after.len()))
            .flat_map(|index| below(format!("{path}[{index}]"), before.get(index), after.get(index)))
            .collect(),
        (Json::Number(before), Json::Number(after)) if same_number(before, after) => Vec::new(),
        _ if old == new => Vec::new(),
        _ => vec![Change { path: path.to_owned(), captured: old.clone(), replayed: new.clone() }],
    }
}

fn rounded(json: &Json) -> Value {
    serde_json::to_value(json).unwrap_or_default()
}

fn deliveries(
    captured: &Flow,
    header: Option<&Header>,
    replayed: &Replayed,
    services: &Services,
) -> Vec<(Rank, Difference)> {
    let mut pairs: Vec<(Option<&Delivery>, Option<&Delivery>)> = Vec::new();
    for new in &replayed.flow.deliveries {
        let old = captured.delivery(&new.service, &new.subscriber, new.event);
        let was_reported = header.is_some_and(|header| header.builds.contains_key(&new.service))
            && captured.events.iter().any(|event| event.occurrence() == new.event);
        let is_same = match old {
            Some(old) => ends_alike(old, new),
            None if was_reported => new.ending == Ending::Handled,
            None => !new.ending.is_failure(),
        };
        if !is_same {
            pairs.push((old, Some(new)));
        }
    }
    // A failure whose subscriber is gone has not been fixed.
    let is_stepped = |old: &&Delivery| matches!(services.get(&old.service), Some(Some(_)));
    let is_gone = |old: &&Delivery| replayed.flow.delivery(&old.service, &old.subscriber, old.event).is_none();
    let failures = captured.deliveries.iter().filter(|old| old.ending.is_failure());
    pairs.extend(failures.filter(is_stepped).filter(is_gone).map(|old| (Some(old), None)));

    let words = |delivery: &Delivery| match &delivery.error {
        Some(error) => Json::String(format!("{delivery}: {error}")),
        None => Json::String(delivery.to_string()),
    };
    let difference = |(old, new): (Option<&Delivery>, Option<&Delivery>)| {
        let Delivery { service, subscriber, event, .. } = new.or(old)?.clone();
        let event = replayed.flow.events.iter().chain(&captured.events).find(|it| it.occurrence() == event)?;
        let is_failure = old.into_iter().chain(new).any(|delivery| delivery.ending.is_failure());
        let step = step_of(replayed, &service, &subscriber, event.occurrence()).unwrap_or(usize::MAX);
        let before = old.map_or_else(|| Json::String("handled".to_owned()), words);
        let after = new.map_or(Json::Null, words);
        let difference = Difference {
            service,
            subscriber,
            event: event.metadata().event_type.to_string(),
            event_id: event.id(),
            field: "delivery".to_owned(),
            captured: rounded(&before),
            replayed: rounded(&after),
            exact_captured: before,
            exact_replayed: after,
            error: None,
            may_be_the_clock: false,
        };
        Some(((step, if is_failure { 0 } else { 2 }), difference))
    };
    pairs.into_iter().filter_map(difference).collect()
}

fn ends_alike(old: &Delivery, new: &Delivery) -> bool {
    // No operator discards anything in a sandbox.
    let was_discarded = old.ending == Ending::Discarded && matches!(new.ending, Ending::Dead | Ending::Parked);
    let is_repeated = |error: &String| new.error.as_ref().is_some_and(|again| is_same_error(error, again));
    (old.ending == new.ending || was_discarded)
        && old.reason == new.reason
        && old.error.as_ref().is_none_or(is_repeated)
}

/// Compares two errors without their words that have digits: times, ports and process ids differ from run to run.
/// An error that a service of 0.5.0 has recorded may end with its cause twice.
pub fn is_same_error(one: &str, other: &str) -> bool {
    fn words(error: &str) -> Vec<&str> {
        let plain = error.split_whitespace().filter(|word| !word.contains(|letter: char| letter.is_ascii_digit()));
        plain.map(|word| word.trim_end_matches(':')).collect()
    }
    fn extends<'a>(long: &[&'a str], short: &[&'a str]) -> bool {
        long.strip_prefix(short).is_some_and(|rest| short.ends_with(rest))
    }
    extends(&words(one), &words(other)) || extends(&words(other), &words(one))
}

#[cfg(test)]
mod tests {
    use crate::samples::event;
    use crate::{Flow, FlowReport, Notes, Replayed, Services};

    fn report(captured: &str, replayed: &str) -> FlowReport {
        let flow = |body| Flow { events: vec![event(1, "bank.rated", "rate", None, body)], ..Flow::default() };
        let replayed = Replayed { flow: flow(replayed), ..Replayed::default() };
        FlowReport::new(&flow(captured), None, &replayed, &Services::new())
    }

    #[test]
    fn a_varying_field_may_have_any_value_but_must_be_there_and_hides_no_other() {
        let flow = |body| Flow { events: vec![event(1, "bank.rated", "rate", None, body)], ..Flow::default() };
        let mut captured = flow(r#"{"a":[{"id":1},{"id":2}],"b":1}"#);
        let again = flow(r#"{"a":[{"id":1},{"id":3}],"b":1,"c":1}"#);
        let notes = Notes { varying: super::varying_fields(&captured, &again, |_| true), ..Notes::default() };
        assert_eq!(Vec::from_iter(&notes.varying), ["bank.rated.v1 data.a[].id"]);
        captured.set_notes(&notes);
        for (body, differs) in [
            (r#"{"a":[{"id":7},{"id":8}],"b":1}"#, None),
            (r#"{"a":[{"id":7},{}],"b":1}"#, Some("data.a[1].id")),
            (r#"{"a":[{"id":7},{"id":8}],"b":2}"#, Some("data.b")),
        ] {
            let replayed = Replayed { flow: flow(body), ..Replayed::default() };
            let differences = super::compare(&captured, None, &replayed, &Services::new());
            assert_eq!(differences.first().map(|it| it.field.as_str()), differs);
        }
    }

    #[test]
    fn a_list_in_a_varying_order_is_compared_without_it() {
        let flow = |lines: [(&str, u32, u32); 2]| {
            let lines = lines.map(|(sku, cents, id)| serde_json::json!({ "a": id, "cents": cents, "sku": sku }));
            let body = serde_json::json!({ "lines": lines, "steps": [1, 2] }).to_string();
            Flow { events: vec![event(1, "shop.packed", "pack", None, &body)], ..Flow::default() }
        };
        let mut captured = flow([("mug", 900, 1), ("pen", 200, 2)]);
        let varying = super::varying_fields(&captured, &flow([("pen", 200, 3), ("mug", 900, 4)]), |_| true);
        assert_eq!(
            Vec::from_iter(&varying),
            ["shop.packed.v1 data.lines in any order", "shop.packed.v1 data.lines[].a"]
        );
        captured.set_notes(&Notes { varying, ..Notes::default() });
        for (lines, is_same) in [
            ([("pen", 200, 9), ("mug", 900, 5)], true),
            ([("pen", 400, 9), ("mug", 1800, 5)], false),
            ([("pen", 900, 9), ("mug", 200, 5)], false),
            ([("mug", 900, 9), ("mug", 900, 5)], false),
        ] {
            let replayed = Replayed { flow: flow(lines), ..Replayed::default() };
            assert_eq!(super::compare(&captured, None, &replayed, &Services::new()).is_empty(), is_same, "{lines:?}");
        }
    }

    #[test]
    fn todays_date_is_no_difference_and_hides_none() {
        let captured =
            Flow { events: vec![event(1, "a.b", "c", None, r#"{"due":"2026-02-14","n":1}"#)], ..Flow::default() };
        let a_week_later = envelope::Timestamp::from_rfc3339("2026-02-07T09:30:00Z").unwrap();
        for (body, difference) in [
            (r#"{"due":"2026-02-21","n":1}"#, None),
            (r#"{"due":"2026-02-22","n":1}"#, Some(("data.due", true))),
            (r#"{"due":"2026-02-22","n":2}"#, Some(("data.n", false))),
            (r#"{"due":"2026-03-09","n":1}"#, Some(("data.due", false))),
        ] {
            let new = crate::StoredEvent::new(event(1, "a.b", "c", None, body).raw().clone(), 1, a_week_later).unwrap();
            let replayed = Replayed { flow: Flow { events: vec![new], ..Flow::default() }, ..Replayed::default() };
            let differences = super::compare(&captured, None, &replayed, &Services::new());
            assert_eq!(differences.first().map(|it| (it.field.as_str(), it.may_be_the_clock)), difference);
        }
    }

    #[test]
    fn numbers_are_compared_and_reported_with_all_their_digits() {
        assert!(report(r#"{"a":1.50,"b":[1e2]}"#, r#"{"b":[100],"a":1.5,"c":null}"#).same);
        let changed = report(r#"{"rate":[1.123456789012345678]}"#, r#"{"rate":[1.123456789012345679]}"#);
        let text = changed.to_string();
        let json = serde_json::to_string(&changed).unwrap();
        let expected = "field data.rate[0]\n  captured: 1.123456789012345678\n  replayed: 1.123456789012345679\n";
        assert!(text.contains(expected), "{text}");
        assert!(json.contains(r#""captured":1.123456789012345678,"replayed":1.123456789012345679"#), "{json}");
    }
}
