//! Tests the checker itself: when one guarantee is violated, the responsible check reports it.

mod world;

use super::{Evidence, Mail, Record, check};
use world::{CANCELLED, CONFIRMED, CUSTOMER, World};

/// A description of a violation, the check that must report it, and a function that introduces it.
type Break = (&'static str, &'static str, fn(&mut Evidence, &mut Record));

const BREAKS: &[Break] = &[
    ("a charge twice", "money", |evidence, _| {
        let mut again = evidence.ledger[2].clone();
        again.version = 6;
        evidence.ledger.push(again);
    }),
    ("a refund lost", "money", |evidence, _| {
        evidence.ledger.retain(|entry| entry.kind != "refunded");
    }),
    ("a refund of a confirmed order", "money", |evidence, _| {
        let mut refund = evidence.ledger[2].clone();
        refund.version = 6;
        refund.kind = "refunded".to_owned();
        evidence.ledger.push(refund);
    }),
    ("a refund of another amount", "money", |evidence, _| evidence.ledger[4].minor -= 1),
    ("a confirmed order that nobody paid", "money", |evidence, _| {
        evidence.ledger.retain(|entry| entry.order_id != Some(CONFIRMED));
    }),
    ("a deposit that vanished", "money", |_, record| *record.deposits.entry(CUSTOMER).or_default() += 1),
    ("a balance that is not the sum", "money", |evidence, _| {
        evidence.shown.balances.insert(CUSTOMER, 0);
    }),
    ("a gap in the ledger", "money", |evidence, _| evidence.ledger[4].version = 9),
    ("a payment that the guard does not know", "money", |evidence, _| {
        evidence.payments.remove(&CONFIRMED);
    }),
    ("more reserved than there is", "stock", |evidence, _| {
        evidence.stock.entry("mug".to_owned()).and_modify(|stock| stock.reserved = 2);
    }),
    ("a reservation forgotten", "stock", |evidence, _| {
        evidence.stock.entry("mug".to_owned()).and_modify(|stock| stock.reserved = 0);
    }),
    ("a piece lost", "stock", |_, record| *record.stocked.entry("mug".to_owned()).or_default() += 1),
    ("a cancelled order that keeps its stock", "stock", |evidence, _| {
        evidence.reservations.entry(CANCELLED).and_modify(|reservation| reservation.state = "reserved".to_owned());
    }),
    ("an order that never ended", "orders", |evidence, _| {
        evidence.orders.entry(CONFIRMED).and_modify(|order| order.status = "pending".to_owned());
    }),
    ("an order lost", "orders", |evidence, _| {
        evidence.orders.remove(&CANCELLED);
    }),
    ("two orders for one request", "orders", |_, record| {
        record.orders.remove(&CANCELLED);
    }),
    ("a second terminal event", "orders", |evidence, _| {
        let last = evidence.stream.iter().position(|stored| stored.kind() == "orders.order_confirmed.v1");
        let mut again = evidence.stream[last.unwrap_or_default()].clone();
        World::rename(&mut again, 99);
        evidence.stream.push(again);
    }),
    ("an unsent event", "outbox", |evidence, _| {
        evidence.mesh.entry("orders".to_owned()).and_modify(|tables| tables.unsent.push(CONFIRMED));
    }),
    ("an event that the stream lost", "outbox", |evidence, _| {
        evidence.stream.pop();
    }),
    ("an event that was never committed", "outbox", |evidence, _| {
        evidence.mesh.entry("orders".to_owned()).and_modify(|tables| tables.sent.truncate(1));
    }),
    ("one id with two contents", "outbox", |evidence, _| {
        let mut other = evidence.stream[0].clone();
        other.sequence = 99;
        other.body = b"[]".to_vec();
        evidence.stream.push(other);
    }),
    ("a sequence that another message has", "outbox", |evidence, _| {
        evidence.mesh.entry("payments".to_owned()).and_modify(|tables| tables.sent[0].stream_sequence = 1);
    }),
    ("two events of a key in the wrong order", "sequence", |evidence, _| {
        let last = evidence.stream.len() - 1;
        let of = |kind: &str| evidence.stream.iter().position(|stored| stored.kind() == kind).unwrap_or(last);
        let created = of("orders.order_created.v1");
        let confirmed = of("orders.order_confirmed.v1");
        evidence.stream.swap(created, confirmed);
    }),
    ("a version that was assigned and never sent", "sequence", |evidence, _| {
        let versions = &mut evidence.mesh.entry("orders".to_owned()).or_default().versions;
        versions.values_mut().for_each(|version| *version += 1);
    }),
    ("a dual-published event with one version missing", "sequence", |evidence, _| {
        evidence.stream.retain(|stored| stored.kind() != "inventory.inventory_failed.v1");
    }),
    ("dual-published versions with different causes", "sequence", |evidence, _| {
        let newer = |stored: &&mut super::Stored| stored.kind() == "inventory.inventory_failed.v2";
        evidence.stream.iter_mut().find(newer).into_iter().for_each(World::orphan);
    }),
    ("both dual-published versions handled", "settlement", |evidence, _| {
        let newer = evidence.stream.iter().find(|stored| stored.kind() == "inventory.inventory_failed.v2");
        let settled = (newer.and_then(super::Stored::id).unwrap_or_default(), "refund-failed-order".to_owned());
        evidence.mesh.entry("payments".to_owned()).or_default().settled.push(settled);
    }),
    ("an effect before its cause", "causality", |evidence, _| {
        let last = evidence.stream.len() - 1;
        evidence.stream.swap(1, last);
    }),
    ("a cause that does not exist", "causality", |evidence, _| World::orphan(&mut evidence.stream[1])),
    ("an event that a subscriber never settled", "settlement", |evidence, _| {
        evidence.mesh.entry("inventory".to_owned()).and_modify(|tables| drop(tables.settled.pop()));
    }),
    ("an event both settled and dead-lettered", "settlement", |evidence, _| {
        let tables = evidence.mesh.entry("payments".to_owned()).or_default();
        let (id, subscriber) = tables.settled[0].clone();
        tables.dead.push((id, World::letter("payments", &subscriber)));
    }),
    ("a dead letter that is lost", "settlement", |evidence, _| {
        let tables = evidence.mesh.entry("payments".to_owned()).or_default();
        tables.kept.push(tables.settled[0].clone());
    }),
    ("a mail that was never sent", "mails", |evidence, _| drop(mails(evidence).pop())),
    ("a mail twice", "mails", |evidence, _| {
        let again = mails(evidence)[0].clone();
        mails(evidence).push(again);
    }),
    ("a mail to somebody else", "mails", |evidence, _| {
        mails(evidence)[0].to = vec!["kim@customers.example".to_owned()];
    }),
    ("a mail that says something else", "mails", |evidence, _| mails(evidence)[0].content = "Hello".to_owned()),
    ("a mail without an event", "mails", |evidence, _| {
        let mut mail = mails(evidence)[0].clone();
        mail.message_id = mail.message_id.replace('@', "0@");
        mails(evidence).push(mail);
    }),
    ("a delivery that still fails", "settlement", |evidence, _| {
        let tables = evidence.mesh.entry("payments".to_owned()).or_default();
        tables.unsettled.push(tables.settled[0].clone());
    }),
    ("a delivery that was tried too often", "settlement", |evidence, _| {
        let tables = evidence.mesh.entry("payments".to_owned()).or_default();
        let (id, subscriber) = tables.settled[0].clone();
        tables.failures.push((id, subscriber, 11));
    }),
];

fn mails(evidence: &mut Evidence) -> &mut Vec<Mail> {
    evidence.mails.get_or_insert_default()
}

#[test]
fn consistent_evidence_passes_every_check() {
    let World { evidence, record, expected } = World::whole();
    let report = check(&evidence, &record, &expected);
    assert!(report.is_clean(), "{report}");
}

#[test]
fn each_violation_is_reported_by_the_responsible_check() {
    for (what, name, spoil) in BREAKS {
        let World { mut evidence, mut record, expected } = World::whole();
        spoil(&mut evidence, &mut record);
        let report = check(&evidence, &record, &expected);
        assert!(report.broken().contains(name), "{what} was not found by {name}:\n{report}");
    }
}

#[test]
fn a_check_that_examined_nothing_fails() {
    let report = check(&Evidence::default(), &Record::default(), &World::whole().expected);
    let all = ["money", "stock", "orders", "outbox", "sequence", "causality", "settlement"];
    assert_eq!(report.broken(), all, "{report}");
}

#[test]
fn forged_messages_pass_only_with_their_expected_dead_letters() {
    let World { mut evidence, record, mut expected } = World::whole();
    let mut forged = evidence.stream[0].clone();
    World::rename(&mut forged, 99);
    evidence.stream.push(forged.clone());
    assert!(!check(&evidence, &record, &expected).is_clean(), "the forged message was not expected");

    expected.forged.insert(99);
    for (service, subscriber) in [("payments", "charge-customer"), ("inventory", "note-order")] {
        let tables = evidence.mesh.entry(service.to_owned()).or_default();
        let id = forged.id().unwrap_or_default();
        tables.dead.push((id, World::letter(service, subscriber)));
        tables.kept.push((id, subscriber.to_owned()));
        expected.dead_letters.push(World::letter(service, subscriber));
    }
    let report = check(&evidence, &record, &expected);
    assert!(report.is_clean(), "{report}");

    expected.dead_letters.pop();
    assert_eq!(check(&evidence, &record, &expected).broken(), ["settlement"]);
}

#[test]
fn one_identical_repeat_of_a_mail_is_allowed_per_kill() {
    let World { mut evidence, record, mut expected } = World::whole();
    let again = mails(&mut evidence)[0].clone();
    mails(&mut evidence).push(again.clone());
    expected.mail_repeats = 1;
    let report = check(&evidence, &record, &expected);
    assert!(report.is_clean(), "{report}");
    mails(&mut evidence).push(again);
    assert_eq!(check(&evidence, &record, &expected).broken(), ["mails"]);
    mails(&mut evidence).pop();
    mails(&mut evidence)[0].content.push_str("and more");
    assert_eq!(check(&evidence, &record, &expected).broken(), ["mails"]);
}

#[test]
fn only_an_unacknowledged_mail_must_be_sent_again() {
    let World { mut evidence, record, expected } = World::whole();
    let [first, second] = [0, 1].map(|place| mails(&mut evidence)[place].clone());
    mails(&mut evidence)[0].answered = false;
    assert_eq!(check(&evidence, &record, &expected).broken(), ["mails"]);
    mails(&mut evidence).push(first);
    let report = check(&evidence, &record, &expected);
    assert!(report.is_clean(), "{report}");
    mails(&mut evidence).push(second);
    assert_eq!(check(&evidence, &record, &expected).broken(), ["mails"]);
}

#[test]
fn republished_events_are_checked_in_their_original_order() {
    let World { mut evidence, record, mut expected } = World::whole();
    let before = evidence.stream.clone();
    evidence.stream.reverse();
    assert!(!check(&evidence, &record, &expected).is_clean(), "effects come before their causes");
    expected.before_loss = before;
    let report = check(&evidence, &record, &expected);
    assert!(report.is_clean(), "{report}");
    evidence.stream[0].body = b"[]".to_vec();
    assert_eq!(check(&evidence, &record, &expected).broken(), ["outbox"], "the content has changed");
    evidence.stream.remove(0);
    assert_eq!(check(&evidence, &record, &expected).broken(), ["outbox"], "the event was never republished");
}
