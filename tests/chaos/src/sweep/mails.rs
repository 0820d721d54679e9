//! The service without a database, and the provider outside that it depends on.

use super::{Lists, at};
use crate::schedule::{Fault, Hearer, Mishap, Spoilt};

/// Around the claim, the mail, its record and the acknowledgement.
const POINTS: [&str; 5] = [
    "consume.after_receive",
    "consume.after_inbox_insert",
    "consume.before_commit",
    "consume.after_commit_before_ack",
    "consume.after_ack",
];
/// By then a process sends mails, beside those deliveries that only tell it whose an order is; one of either kind is struck.
const HIT: u32 = 15;

/// Every mishap of the mail server, and a death at every fail-point of those that write to it.
pub(super) fn all(lists: &mut Lists) {
    let server = |how| at(15, Fault::MailServer { how, millis: 5_000 });
    lists.extend(Mishap::ALL.map(|how| (format!("the mail server {how}"), vec![server(how)])));
    let mut dies = |point: &str, hit, beside: Option<Fault>| {
        let mut events = vec![at(0, Fault::MailersDie { point: point.to_owned(), hit })];
        events.extend(beside.map(|fault| at(15, fault)));
        lists.push((format!("notifications dies at {point}"), events));
    };
    for point in POINTS {
        dies(point, HIT, None);
    }
    let unreadable = Fault::Poison { heard_by: Hearer::Notifications, how: Spoilt::Members };
    dies("dead.after_insert_before_term", 1, Some(unreadable));
}
