//! Tests the readings of standstills, in a project that declares no steps.

use capture::Flow;
use sandbox::judge::Judge;
use sandbox::story;

use super::*;
use crate::run::sample;

/// How an order goes on once its seat is booked.
#[derive(Clone, Copy, PartialEq)]
enum Then {
    /// Subscribers complete it. One step of a saga declares all outcomes, also for the deadline.
    Completes,
    /// It rests until a webhook reports the payment.
    IsPaid,
    /// It has no successful end, and rests until it is cancelled.
    Runs,
    /// The same, but nothing marks where it rests.
    RunsUnmarked,
}

fn judge(then: Then) -> Judge {
    let done: &[&str] = if matches!(then, Then::Completes | Then::IsPaid) { &["end"] } else { &[] };
    let events: [(&str, &[&str]); 5] = [
        ("held", &["entry"]),
        ("booked", &["effect"]),
        ("refused", &["failure"]),
        ("cancelled", &["failure", "end"]),
        ("done", done),
    ];
    let after_booking: &[&str] = if then == Then::Completes { &["done"] } else { &["billed"] };
    let mut reactions: Vec<(&str, &[&str])> = vec![
        ("held", &["booked", "refused", "expired"]),
        ("booked", after_booking),
        ("refused", &["cancelled"]),
        ("expired", &["cancelled", "done"]),
    ];
    let mut requested = vec!["held"];
    if then == Then::IsPaid {
        reactions.push(("paid", &["done"]));
        requested.push("paid");
    }
    let rests: &[&str] = if then == Then::RunsUnmarked { &[] } else { &["billed"] };
    Judge::new(story::catalogue(&events, &reactions, &requested).unwrap(), &story::roles(rests, &[]))
}

/// The events of a run, each caused by the event that its step consumed.
fn flow(run: &Run) -> Flow {
    let published = Vec::from_iter(run.published());
    let mut lines = Vec::new();
    for step in &run.moves {
        let cause = published.iter().position(|event| Some(*event) == step.consumed()).map_or(0, |index| index + 1);
        lines.extend(step.published.iter().map(|event| format!("{} a a {cause}", &event.name["shop.".len()..])));
    }
    Flow { id: envelope::ids::flow("a"), events: story::events(&lines.join(", ")).unwrap(), ..Flow::default() }
}

const BOOKED: &str = "request > held, held > booked +expired";
const GIVES_UP: &str = "due:expired >, expired > cancelled";

fn read(then: Then, story: &str, sequel: &str) -> Reading {
    let judge = judge(then);
    let run = sample(story);
    let running = [("shop".to_owned(), None)].into();
    Standstill {
        catalogue: &judge.catalogue,
        roles: judge.kinds.graph(),
        running: &running,
        trial: judge.trial(&flow(&sample(&format!("{BOOKED}, booked > done"))), &flow(&run), &running),
        run: &run,
        sequels: &[&sample(&format!("{story}, {sequel}"))],
        has_unknown_sequel: false,
    }
    .read()
}

#[test]
fn a_standstill_is_a_stall_only_if_the_roles_show_it_and_is_never_passed_in_silence() {
    let stalled = Reading::Stalled(vec![STALLS.to_owned()]);
    for (then, story, sequel, expected) in [
        (Then::Completes, BOOKED, GIVES_UP, stalled.clone()),
        (Then::Completes, "request > held, held > refused +expired", GIVES_UP, stalled.clone()),
        (Then::Completes, "request > held, held > refused, refused > +expired", GIVES_UP, Reading::AwaitsOthers),
        (Then::Completes, BOOKED, "due:expired >, expired > done", Reading::AwaitsSchedule),
        (Then::Completes, &format!("{BOOKED}, booked > done"), "due:expired >", Reading::Ended),
        (Then::IsPaid, &format!("{BOOKED}, booked > billed"), GIVES_UP, Reading::Rests),
        (Then::IsPaid, BOOKED, "request > paid, paid > done", Reading::AwaitsOthers),
        (Then::IsPaid, BOOKED, GIVES_UP, Reading::Unmarked),
        (Then::Runs, &format!("{BOOKED}, booked > billed"), GIVES_UP, Reading::Rests),
        (Then::Runs, BOOKED, GIVES_UP, stalled.clone()),
        (Then::RunsUnmarked, BOOKED, GIVES_UP, Reading::Unknown),
    ] {
        assert_eq!(read(then, story, sequel), expected, "{story}");
    }
}

#[test]
fn an_order_has_stalled_if_another_with_the_same_requests_gets_further() {
    let mut roles = Graph::default();
    roles.recurring.insert("shop.renewal".to_owned());
    for (other, its_reading, is_certain) in [
        ("booked > ready", Reading::Rests, Some(true)),
        ("booked > ready -expired", Reading::Unknown, Some(true)),
        ("booked > +renewal", Reading::AwaitsRenewal, Some(true)),
        ("booked > ready", Reading::Unknown, Some(false)),
        ("booked >", Reading::Unknown, None),
        ("request > paid, paid > ready", Reading::Rests, None),
    ] {
        let run = sample(BOOKED);
        let found =
            overtaken(&roles, (&run, &Reading::Unknown), (&sample(&format!("{BOOKED}, {other}")), &its_reading));
        assert_eq!(found.map(|it| it.is_certain), is_certain, "{other}");
    }
    // An optional event on the way is no sign of a stall.
    let delayed = sample("request > held, held > delayed, held > booked +expired");
    assert_eq!(overtaken(&roles, (&sample(BOOKED), &Reading::Unknown), (&delayed, &Reading::Unknown)), None);
}
