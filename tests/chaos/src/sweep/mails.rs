//! The sweep's schedules for the notifications service, which has no database, and for its mail server.

use super::{Lists, at};
use crate::schedule::{Corruption, Fault, PoisonTarget, SmtpFailure};

/// The fail-points around the claim, the mail, its record and the acknowledgement.
const POINTS: [&str; 5] = [
    "consume.after_receive",
    "consume.after_inbox_insert",
    "consume.before_commit",
    "consume.after_commit_before_ack",
    "consume.after_ack",
];
/// By this hit a process also sends mails, besides deliveries that only record an order's customer. The kill may hit either kind.
const HIT: u32 = 15;

/// Adds every mail server failure, and a kill of the notifications service at each of its fail-points.
pub(super) fn all(lists: &mut Lists) {
    let server = |how| at(15, Fault::MailServer { how, millis: 5_000 });
    lists.extend(SmtpFailure::ALL.map(|how| (format!("the mail server {how}"), vec![server(how)])));
    let mut dies = |point: &str, hit, beside: Option<Fault>| {
        let mut events = vec![at(0, Fault::MailersDie { point: point.to_owned(), hit })];
        events.extend(beside.map(|fault| at(15, fault)));
        lists.push((format!("notifications dies at {point}"), events));
    };
    for point in POINTS {
        dies(point, HIT, None);
    }
    let unreadable = Fault::Poison { heard_by: PoisonTarget::Notifications, how: Corruption::Members };
    dies("dead.after_insert_before_term", 1, Some(unreadable));
}
