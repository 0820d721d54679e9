//! Every end of a flow and every refund is one mail to the customer whose order it is.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::stream::{Facts, Stored};
use super::{Check, Expected, Mail};

/// Where the shop writes from.
pub const SHOP_DOMAIN: &str = "shop.example";
/// Where customers are written to.
pub const CUSTOMER_DOMAIN: &str = "customers.example";

const CREATED: &str = "orders.order_created.v1";
/// What customers are written about, and what the mail has to say.
const NEWS: [(&str, &str); 3] = [
    ("orders.order_confirmed.v1", "is confirmed"),
    ("orders.order_cancelled.v1", "is cancelled"),
    ("payments.refund_issued.v1", "we gave you back"),
];

/// Only a mail that the server has answered counts: its sender cannot tell whether it has taken any other. It may be there again,
/// with not a letter of it changed, as often as the run has killed somebody at it.
pub(super) fn check(taken: &[Mail], facts: &Facts<'_>, expected: &Expected) -> Check {
    let mut check = Check::new("mails");
    let mut by_id: BTreeMap<&str, Vec<&Mail>> = BTreeMap::new();
    for mail in taken {
        by_id.entry(&mail.message_id).or_default().push(mail);
    }
    for fact in &facts.first {
        let Some((_, words)) = NEWS.iter().find(|(kind, _)| *kind == fact.kind()) else { continue };
        check.item();
        let id = format!("<{}@notifications.{SHOP_DOMAIN}>", fact.header("ce-id").unwrap_or_default());
        let name = || format!("{} of order {}", fact.kind(), fact.key());
        let mails = by_id.remove(id.as_str()).unwrap_or_default();
        let answered = mails.iter().filter(|mail| mail.answered).count();
        check.ensure((1..=1 + expected.mail_repeats).contains(&answered), || {
            format!("{answered} answered mails tell of {}; {} may be repeats", name(), expected.mail_repeats)
        });
        let same = mails.windows(2).all(|pair| (&pair[0].to, &pair[0].content) == (&pair[1].to, &pair[1].content));
        check.ensure(same, || format!("the mails about {} differ", name()));
        if let Some(mail) = mails.first() {
            check.ensure(says(mail, fact.key(), words), || format!("the mail about {} says {}", name(), mail.content));
            let to = customer(facts, fact).map(|customer| format!("{customer}@{CUSTOMER_DOMAIN}"));
            check.ensure(to.as_ref().is_some_and(|to| mail.to == [to.clone()]), || {
                format!("the mail about {} went to {:?} instead of {to:?}", name(), mail.to)
            });
        }
    }
    for (id, mails) in by_id {
        check.violated(format!("{} mails {id} tell of nothing that happened", mails.len()));
    }
    check
}

/// Whether a mail says these words about this order, however its lines are broken.
fn says(mail: &Mail, order: &str, words: &str) -> bool {
    let text = mail.content.split_whitespace().collect::<Vec<_>>().join(" ");
    text.contains(order) && text.contains(words)
}

fn customer(facts: &Facts<'_>, fact: &Stored) -> Option<Uuid> {
    let created = facts.of_kind(fact.flow()?, CREATED);
    created.first()?.json()["customer_id"].as_str()?.parse().ok()
}
