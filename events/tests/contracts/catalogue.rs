//! Checks that the catalogue matches the code and is internally consistent.

use std::collections::{BTreeMap, BTreeSet};

use events::{
    all,
    catalogue::{self, CatalogueError, ServiceEntry},
};

fn services() -> Vec<ServiceEntry> {
    catalogue::services().expect("readable entries")
}

#[test]
fn an_entry_is_found_by_its_service() {
    let names: Vec<_> = catalogue::names().collect();
    assert_eq!(names, ["orders", "payments", "inventory", "notifications"]);
    for name in names {
        assert_eq!(catalogue::service(name).expect("an entry").service, name);
    }
    assert!(matches!(catalogue::service("shipping"), Err(CatalogueError::UnknownService(name)) if name == "shipping"));
}

#[test]
fn the_catalogue_lists_the_events_of_the_code() {
    let committed: Vec<_> = services()
        .into_iter()
        .flat_map(|entry| {
            let service = entry.service;
            entry.events.into_iter().map(move |event| (service.clone(), event))
        })
        .map(|(service, event)| (service, event.event_type, event.revision, event.outcome, event.undone_by))
        .collect();
    let code: Vec<_> = events::published()
        .into_iter()
        .map(|event| {
            let kinds: Vec<_> = event.outcomes.iter().map(|outcome| outcome.kind()).collect();
            let undone_by = event.undone_by().map(str::to_owned);
            (event.publisher.to_owned(), event.event_type, event.revision, kinds, undone_by)
        })
        .collect();
    assert_eq!(committed, code);
}

#[test]
fn the_reactions_are_these() {
    let reactions: Vec<_> = services()
        .iter()
        .flat_map(|entry| entry.reactions.iter().map(|r| format!("{}: {} on {}", entry.service, r.subscriber, r.on)))
        .collect();
    assert_eq!(
        reactions,
        [
            "orders: confirm-order on inventory.inventory_reserved",
            "orders: cancel-declined-order on payments.payment_declined",
            "orders: cancel-refunded-order on payments.refund_issued",
            "orders: cancel-overdue-order on orders.order_overdue",
            "payments: charge-customer on orders.order_created",
            "payments: refund-failed-order on inventory.inventory_failed",
            "payments: refund-cancelled-order on orders.order_cancelled",
            "inventory: note-order on orders.order_created",
            "inventory: reserve-stock on payments.payment_processed",
            "inventory: release-stock on orders.order_cancelled",
            "notifications: remember-customer on orders.order_created",
            "notifications: mail-confirmation on orders.order_confirmed",
            "notifications: mail-cancellation on orders.order_cancelled",
            "notifications: mail-refund on payments.refund_issued",
        ]
    );
}

/// Every declared event by its name without a version, with its publisher and major versions.
fn published() -> BTreeMap<String, (String, BTreeSet<u16>)> {
    let mut events: BTreeMap<String, (String, BTreeSet<u16>)> = BTreeMap::new();
    for entry in services() {
        for event in entry.events {
            let name = event.event_type.qualified_name();
            events
                .entry(name)
                .or_insert_with(|| (entry.service.clone(), BTreeSet::new()))
                .1
                .insert(event.event_type.major);
        }
    }
    events
}

#[test]
fn every_named_event_exists_and_only_its_owner_publishes_it() {
    let published = published();
    let mut names = BTreeSet::new();
    for entry in services() {
        for reaction in &entry.reactions {
            let (_, majors) = published.get(&reaction.on).unwrap_or_else(|| panic!("{} does not exist", reaction.on));
            assert_eq!(reaction.majors.len(), 1, "{}: one major version of an event at a time", reaction.subscriber);
            assert!(reaction.majors.iter().all(|major| majors.contains(major)), "{}", reaction.subscriber);
            let event = all()
                .into_iter()
                .find(|event| event.event_type.qualified_name() == reaction.on)
                .expect("a declared event");
            assert_eq!(
                (&reaction.majors[..], &reaction.lifts),
                (&[event.event_type.major][..], &event.lifts_from),
                "{}: the current major version, and all that are upcast to it",
                reaction.subscriber
            );
            assert!(names.insert(reaction.subscriber.clone()), "{} is there twice", reaction.subscriber);
        }
        let actions = entry.actions.iter().map(|action| &action.emits);
        for event in entry.reactions.iter().map(|reaction| &reaction.emits).chain(actions).flatten() {
            let (publisher, _) = published.get(event).unwrap_or_else(|| panic!("{event} does not exist"));
            assert_eq!(*publisher, entry.service, "{event}");
        }
    }
}

/// The edges from consumed to published events. Reactions with `at_most_per_key` are included only if `bounded`.
fn edges(bounded: bool) -> Vec<(String, String)> {
    let reactions = services().into_iter().flat_map(|entry| entry.reactions);
    let kept = reactions.filter(|reaction| bounded || reaction.at_most_per_key.is_none());
    kept.flat_map(|reaction| reaction.emits.into_iter().map(move |emitted| (reaction.on.clone(), emitted))).collect()
}

fn reachable(from: &str, edges: &[(String, String)]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut next = vec![from.to_owned()];
    while let Some(event) = next.pop() {
        for (_, to) in edges.iter().filter(|(on, _)| *on == event) {
            if found.insert(to.clone()) {
                next.push(to.clone());
            }
        }
    }
    found
}

/// A refund cancels its order and a cancelled order is refunded. That cycle ends because each side declares that it publishes
/// once per order. There is no other cycle.
#[test]
fn every_cycle_declares_a_bound() {
    let every = edges(true);
    let unbounded = edges(false);
    let on_cycle = |edges: &[(String, String)]| -> Vec<String> {
        published().into_keys().filter(|event| reachable(event, edges).contains(event)).collect()
    };
    assert_eq!(on_cycle(&every), ["orders.order_cancelled", "payments.refund_issued"]);
    assert_eq!(on_cycle(&unbounded), Vec::<String>::new());
}

/// From every failure, the undo of every effect that may have happened before can be reached.
#[test]
fn failures_lead_to_every_undo() {
    let edges = edges(true);
    let events = all();
    let name = |event: &events::EventDeclaration| event.event_type.qualified_name();
    for failure in events.iter().filter(|event| event.outcomes.contains(&events::Outcome::Failure)) {
        for effect in &events {
            let Some(undo) = effect.undone_by() else { continue };
            if reachable(&name(effect), &edges).contains(&name(failure)) {
                assert!(reachable(&name(failure), &edges).contains(undo), "{} after {}", undo, failure.event_type);
            }
        }
    }
}
