//! Enumerates the orders in which the service `tickets` handles the events of small flows.

use std::collections::BTreeMap;

use capture::{Flow, Services, StoredEvent};
use envelope::headers;
use protocol::nats::KeyOrder;

use super::super::events::{Ids, sample};
use super::super::steps::{Action, History};
use super::*;

/// `<service>/<name>`, the event that it consumes, and those that it publishes. An event is `<domain>.<event>`, of the key `k`
/// unless `@` gives another.
type Subscriber = (&'static str, &'static str, &'static [&'static str]);

const ISSUE: Subscriber = ("tickets/issue", "orders.confirmed", &[]);
const VOID: Subscriber = ("tickets/void", "orders.cancelled", &[]);

struct Model {
    steps: Steps,
    subscribers: Vec<Subscriber>,
    events: BTreeMap<&'static str, usize>,
}

#[derive(Clone)]
struct Walk {
    histories: Vec<History>,
    pending: Vec<Step>,
    order: StreamOrder,
    handled: Vec<String>,
}

fn name_and_key(event: &str) -> (&str, &str) {
    event.split_once('@').unwrap_or((event, "k"))
}

impl Model {
    /// `except` is the opt-out of a `tickets` that has the setting, and `captured` are the events of services that do not run.
    fn new(subscribers: &[Subscriber], except: Option<&[&str]>, captured: Vec<StoredEvent>) -> Self {
        let mut services = Services::new();
        for (subscriber, consumes, _) in subscribers {
            let (service, name) = subscriber.split_once('/').unwrap();
            let description = services.entry(service.to_owned()).or_default().get_or_insert_default();
            description.subscribers.push((name.to_owned(), vec![format!("{consumes}.v1")]));
        }
        let flow = Flow { events: captured, ..Flow::default() };
        let setting = except.map(|names| {
            let except = names.iter().map(|name| (*name).to_owned()).collect();
            ("tickets".to_owned(), KeyOrder { is_across_subscribers: true, except })
        });
        let mut steps = Steps::new(&flow, &services, &BTreeSet::new(), 1, Ids::Shared);
        steps.keep_key_orders(&BTreeMap::from_iter(setting));
        let mut events = BTreeMap::new();
        for (event, id) in subscribers.iter().flat_map(|(.., publishes)| publishes.iter().copied()).zip(100..) {
            let (name, key) = name_and_key(event);
            events.insert(event, steps.events.add(sample(id, name, key, "{}")));
        }
        Self { steps, subscribers: subscribers.to_vec(), events }
    }

    /// A flow that begins with `shop.placed`.
    fn placed(subscribers: &[Subscriber], except: Option<&[&str]>) -> Self {
        Self::new(subscribers, except, vec![sample(1, "shop.placed", "k", "{}")])
    }

    fn orders(&mut self) -> Vec<String> {
        let histories = vec![History::default(); self.steps.services.len()];
        let mut found = BTreeSet::new();
        self.walk(
            &Walk { histories, pending: Vec::new(), order: StreamOrder::default(), handled: Vec::new() },
            &mut found,
        );
        Vec::from_iter(found)
    }

    fn walk(&mut self, walk: &Walk, found: &mut BTreeSet<String>) {
        let possible = self.steps.possible(&Vec::from_iter(&walk.histories), &walk.pending, &walk.order);
        if possible.is_empty() {
            assert_eq!(walk.pending, [], "deliveries wait for each other");
            found.insert(walk.handled.join(" "));
        }
        for step in possible {
            let mut next = walk.clone();
            let published = self.published_by(step);
            let (service, name) = self.steps.taker(step);
            if service == "tickets" {
                next.handled.push(name.to_owned());
            }
            next.histories[step.service].done.insert(step.action);
            next.histories[step.service].published.extend(&published);
            next.pending.retain(|pending| *pending != step);
            next.pending.extend(self.steps.deliveries(&published));
            next.order = walk.order.after(&self.steps, step, &published, &next.pending);
            self.walk(&next, found);
        }
    }

    fn published_by(&mut self, step: Step) -> Vec<usize> {
        if matches!(step.action, Action::Input(_)) {
            let event = self.steps.events_of(step)[0].clone();
            return vec![self.steps.events.add(event)];
        }
        let (service, name) = self.steps.taker(step);
        let (.., publishes) = self.subscribers.iter().find(|(it, ..)| *it == format!("{service}/{name}")).unwrap();
        publishes.iter().map(|event| self.events[event]).collect()
    }
}

#[test]
fn a_cancellation_overtakes_its_confirmation_only_without_the_setting_or_with_an_opt_out() {
    let flow: [Subscriber; 3] =
        [("orders/decide", "shop.placed", &["orders.confirmed", "orders.cancelled"]), ISSUE, VOID];
    let settings: [Option<&[&str]>; 3] = [None, Some(&["issue"]), Some(&["void"])];
    for except in settings {
        let mut model = Model::placed(&flow, except);
        assert_eq!(model.orders(), ["issue void", "void issue"], "{except:?}");
        assert_eq!(model.steps.narrowed(), BTreeSet::new());
    }
    let mut model = Model::placed(&flow, Some(&[]));
    assert_eq!(model.orders(), ["issue void"]);
    assert_eq!(model.steps.narrowed(), BTreeSet::from(["tickets".to_owned()]));
}

#[test]
fn the_events_of_another_key_or_of_an_independent_service_come_in_either_order() {
    let other_key: [Subscriber; 3] =
        [("orders/decide", "shop.placed", &["orders.confirmed", "orders.cancelled@other"]), ISSUE, VOID];
    assert_eq!(Model::placed(&other_key, Some(&[])).orders(), ["issue void", "void issue"]);

    let independent: [Subscriber; 5] = [
        ("orders/confirm", "shop.placed", &["orders.confirmed"]),
        ("bank/pay", "shop.placed", &["bank.paid"]),
        ISSUE,
        ("tickets/mail", "orders.confirmed", &[]),
        ("tickets/paid", "bank.paid", &[]),
    ];
    // The two deliveries of one event come in either order, and no other event comes between them.
    let expected = ["issue mail paid", "mail issue paid", "paid issue mail", "paid mail issue"];
    assert_eq!(Model::placed(&independent, Some(&[])).orders(), expected);
}

#[test]
fn no_event_comes_before_its_cause_also_through_other_services_and_keys() {
    let flow: [Subscriber; 4] = [
        ("bank/pay", "shop.placed", &["bank.paid@part"]),
        ("orders/confirm", "bank.paid", &["orders.confirmed"]),
        ("tickets/open", "shop.placed", &[]),
        ISSUE,
    ];
    assert_eq!(Model::placed(&flow, None).orders(), ["issue open", "open issue"]);
    assert_eq!(Model::placed(&flow, Some(&[])).orders(), ["open issue"]);
}

#[test]
fn a_failing_call_holds_back_the_later_events_of_its_key_for_every_subscriber() {
    let flow: [Subscriber; 3] =
        [("orders/decide", "shop.placed", &["orders.confirmed", "orders.cancelled"]), ISSUE, VOID];
    for (except, is_held) in [(None, false), (Some(&[][..]), true)] {
        let mut model = Model::placed(&flow, except);
        let placed = model.steps.events.add(sample(1, "shop.placed", "k", "{}"));
        let decide = model.steps.deliveries(&[placed])[0];
        let published = model.published_by(decide);
        let pending = model.steps.deliveries(&published);
        let order = StreamOrder::default().after(&model.steps, decide, &published, &pending);
        let mut histories = vec![History::default(); model.steps.services.len()];
        histories[pending[0].service].failing.push(pending[0]);
        let possible = model.steps.possible(&Vec::from_iter(&histories), &pending, &order);
        assert_eq!(!possible.contains(&pending[1]), is_held);
    }
}

#[test]
fn the_captured_events_of_another_project_keep_their_order() {
    let placed = sample(1, "shop.placed", "k", "{}");
    let confirmed = sample(2, "orders.confirmed", "k", "{}");
    let mut raw = confirmed.raw().clone();
    raw.headers.push((headers::CE_CAUSATIONID.to_owned(), placed.id().to_string()));
    let confirmed = StoredEvent::new(raw, 2, confirmed.stored_at()).unwrap();
    let captured = vec![placed, confirmed, sample(3, "orders.cancelled", "k", "{}")];
    assert_eq!(Model::new(&[ISSUE, VOID], None, captured.clone()).orders(), ["issue void", "void issue"]);
    assert_eq!(Model::new(&[ISSUE, VOID], Some(&[]), captured).orders(), ["issue void"]);
}
