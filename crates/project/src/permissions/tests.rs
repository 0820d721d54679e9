//! Tests the permissions of NATS users.

use std::path::Path;

use protocol::endpoint::Endpoint;
use serde_json::json;

use super::*;
use crate::catalogue::Catalogue;
use crate::nats::Declaration;

fn declaration() -> Declaration {
    Declaration::load(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).unwrap()
}

fn shop_services() -> Vec<ServiceEntry> {
    Catalogue::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events")).unwrap().services
}

fn derived() -> Vec<User> {
    let buckets: Vec<String> = declaration().buckets.into_keys().collect();
    users(&shop_services(), "EVT", &buckets).users
}

#[test]
fn users_json_matches_the_derived_permissions() {
    assert_eq!(declaration().users, derived());
}

#[test]
fn a_user_is_limited_to_its_own_event_subjects_and_inbox() {
    let services = shop_services();
    for user in derived() {
        for other in services.iter().map(|entry| &entry.service).filter(|other| **other != user.name) {
            for subject in &user.permissions.publish.allow {
                assert!(!subject.starts_with(&format!("evt.{other}")), "{} may publish {subject}", user.name);
            }
        }
        let may_publish = user.permissions.publish.allow.iter().any(|subject| subject.starts_with("evt."));
        let has_events = services.iter().any(|entry| entry.service == user.name && !entry.events.is_empty());
        assert_eq!(may_publish, has_events, "{}", user.name);
        if user.name == OPERATOR {
            assert_eq!(user.permissions.subscribe.allow, [">"], "it may read everything");
            continue;
        }
        let inbox = format!("_INBOX_{}.>", user.name);
        let inboxes = |subject: &&String| subject.starts_with("_INBOX") || subject.starts_with('>');
        let inboxes: Vec<_> = user.permissions.subscribe.allow.iter().filter(inboxes).collect();
        assert_eq!(inboxes, [&inbox], "{}", user.name);
    }
}

#[test]
fn only_the_operator_and_the_observer_may_ask_for_an_act_and_neither_may_publish_its_events() {
    let mut users = derived();
    users.iter_mut().filter(|user| user.name != OPERATOR).for_each(|user| extend_to_every_role(user, "EVT"));
    users.push(observer("EVT"));
    let allowed = |subject: &str| {
        let may = |user: &&User| user.permissions.publish.allow.iter().any(|it| protocol::nats::covers(it, subject));
        Vec::from_iter(users.iter().filter(may).map(|user| user.name.as_str()))
    };
    for endpoint in [Endpoint::ActList, Endpoint::ActPreview, Endpoint::ActApply] {
        assert_eq!(allowed(&format!("mesh.ctl.orders.{}", endpoint.name())), [OPERATOR, OBSERVER], "{endpoint:?}");
    }
    assert_eq!(allowed("mesh.ctl.mesh-observer.index"), [OPERATOR, OBSERVER], "the index has every event");
    for event in [protocol::act::EVENT, "order_cancelled"] {
        assert_eq!(allowed(&format!("evt.orders.{event}.v1.7")), ["orders"], "{event}");
    }
}

#[test]
fn only_a_service_that_publishes_or_subscribes_may_read_events_by_their_sequence() {
    let may_read = |entry: ServiceEntry| {
        let user = users(&[entry], "EVT", &["inbox_notifications".to_owned()]).users.swap_remove(0);
        user.permissions.publish.allow.iter().any(|subject| subject == "$JS.API.STREAM.MSG.GET.EVT")
    };
    for entry in shop_services() {
        assert!(may_read(entry.clone()), "{}", entry.service);
        assert!(may_read(ServiceEntry { events: Vec::new(), ..entry.clone() }), "it may have missed deliveries");
        assert!(!may_read(ServiceEntry { events: Vec::new(), reactions: Vec::new(), ..entry }));
    }
}

#[test]
fn only_a_service_with_a_database_may_rewind_a_consumer_and_only_its_own() {
    let allowed = derived().into_iter().flat_map(|user| {
        let resets = user.permissions.publish.allow.into_iter().filter(|subject| subject.contains("CONSUMER.RESET"));
        resets.map(move |subject| (user.name.clone(), subject))
    });
    let expected =
        ["inventory", "orders", "payments"].map(|name| (name.to_owned(), format!("$JS.API.CONSUMER.RESET.EVT.{name}")));
    assert_eq!(allowed.collect::<Vec<_>>(), expected);
}

#[test]
fn a_service_without_subscribers_gets_no_consumer_permissions() {
    let entry = json!({ "service": "clock", "facts": [], "reactions": [] });
    let entry: ServiceEntry = serde_json::from_value(entry).unwrap();
    let clock = &users(&[entry], "EVT", &[]).users[0];
    assert_eq!(
        clock.permissions.publish.allow,
        ["mesh.ops.clock", "mesh.ops.clock.events", "_INBOX_operator.>", "_INBOX.>"]
    );
}

#[test]
fn only_the_owning_service_may_use_a_bucket() {
    let buckets: Vec<String> = declaration().buckets.into_keys().collect();
    assert!(!buckets.is_empty());
    for user in derived().iter().filter(|user| user.name != OPERATOR) {
        let allowed = &user.permissions.publish.allow;
        for bucket in &buckets {
            let about = allowed.iter().filter(|subject| subject.contains(bucket)).count();
            let expected = if bucket.ends_with(&format!("_{}", user.name)) { 3 } else { 0 };
            assert_eq!(about, expected, "{} on {bucket}", user.name);
        }
        // No service may purge, delete, or subscribe to bucket updates.
        assert!(allowed.iter().all(|subject| !subject.contains("PURGE") && !subject.contains("DELETE")));
        assert!(user.permissions.subscribe.allow.iter().all(|subject| !subject.starts_with("$KV")));
    }
}
