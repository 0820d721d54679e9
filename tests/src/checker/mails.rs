//! Checks that each confirmation, cancellation and refund causes exactly one mail, to the order's customer.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::stream::{Events, Stored};
use super::{Check, Expected, Mail};

/// The domain of the sender's address.
pub const SHOP_DOMAIN: &str = "shop.example";
/// The domain of customers' addresses.
pub const CUSTOMER_DOMAIN: &str = "customers.example";

const CREATED: &str = "orders.order_created.v1";
/// The event types that cause a mail, each with a phrase that the mail must contain.
const MAILED_EVENTS: [(&str, &str); 3] = [
    ("orders.order_confirmed.v1", "is confirmed"),
    ("orders.order_cancelled.v1", "is cancelled"),
    ("payments.refund_issued.v1", "we gave you back"),
];

/// Only mails that the server acknowledged count, because the sender cannot know whether any other was accepted. An identical
/// mail may be repeated up to [`Expected::mail_repeats`] times, once for each kill that could have interrupted it.
pub(super) fn check(accepted: &[Mail], events: &Events<'_>, expected: &Expected) -> Check {
    let mut check = Check::new("mails");
    let mut by_id: BTreeMap<&str, Vec<&Mail>> = BTreeMap::new();
    for mail in accepted {
        by_id.entry(&mail.message_id).or_default().push(mail);
    }
    for event in &events.first {
        let Some((_, words)) = MAILED_EVENTS.iter().find(|(kind, _)| *kind == event.kind()) else { continue };
        check.item();
        let id = format!("<{}@notifications.{SHOP_DOMAIN}>", event.header("ce-id").unwrap_or_default());
        let name = || format!("{} of order {}", event.kind(), event.key());
        let mails = by_id.remove(id.as_str()).unwrap_or_default();
        let answered = mails.iter().filter(|mail| mail.answered).count();
        check.ensure((1..=1 + expected.mail_repeats).contains(&answered), || {
            format!("{answered} acknowledged mails are about {}; {} may be repeats", name(), expected.mail_repeats)
        });
        let same = mails.windows(2).all(|pair| (&pair[0].to, &pair[0].content) == (&pair[1].to, &pair[1].content));
        check.ensure(same, || format!("the mails about {} differ", name()));
        if let Some(mail) = mails.first() {
            check.ensure(mentions(mail, event.key(), words), || {
                format!("the mail about {} says {}", name(), mail.content)
            });
            let to = customer(events, event).map(|customer| format!("{customer}@{CUSTOMER_DOMAIN}"));
            check.ensure(to.as_ref().is_some_and(|to| mail.to == [to.clone()]), || {
                format!("the mail about {} went to {:?} instead of {to:?}", name(), mail.to)
            });
        }
    }
    for (id, mails) in by_id {
        check.violated(format!("{} mails {id} match no event", mails.len()));
    }
    check
}

/// Whether a mail contains the order id and the phrase, ignoring line breaks.
fn mentions(mail: &Mail, order: &str, words: &str) -> bool {
    let text = mail.content.split_whitespace().collect::<Vec<_>>().join(" ");
    text.contains(order) && text.contains(words)
}

fn customer(events: &Events<'_>, event: &Stored) -> Option<Uuid> {
    let created = events.of_kind(event.flow()?, CREATED);
    created.first()?.json()["customer_id"].as_str()?.parse().ok()
}
