//! Tests that each open part gets its own cause, in time that grows as the parts do.

use std::collections::BTreeMap;

use super::*;
use crate::{Delivered, Diagnoser, Evidence, questions};

const JOIN: &str = "shop.placed > shop.done";

fn services() -> Vec<ServiceEntry> {
    let reaction = |name, on, emits| json!({ "subscriber": name, "on": on, "majors": [1], "emits": [emits] });
    let shop = [reaction("ask", "shop.placed", "shop.asked"), reaction("join", "bank.paid", "shop.done")];
    let bank = [reaction("pay", "shop.asked", "bank.paid")];
    let entry = |service, reactions| json!({ "service": service, "facts": [], "reactions": reactions });
    serde_json::from_value(json!([entry("shop", &shop[..]), entry("bank", &bank[..])])).unwrap()
}

/// The causes, when the services have handled all that they are asked about except the `failing` events.
fn diagnosed(timeline: &Timeline, failing: &[(u128, &str)]) -> Vec<String> {
    let services = services();
    let none = Evidence::default();
    let reply = |(service, (events, _)): (String, (Vec<Uuid>, _))| {
        let delivered = |event_id: Uuid| {
            let state = failing.iter().find(|(id, _)| *id == event_id.as_u128()).map_or("handled", |(_, state)| state);
            let other = if event_id.as_u128() == PLACED.into() { "ask" } else { "join" };
            Delivered {
                event_id,
                subscriber: if service == "bank" { "pay" } else { other }.to_owned(),
                state: state.to_owned(),
                reason: (state == "dead").then(|| "rejected".to_owned()),
                error: Some("no".to_owned()),
                attempts: Some(2),
                behind: None,
            }
        };
        let deliveries = events.into_iter().map(delivered).collect();
        (service, Evidence { alive: true, explained: true, deliveries, ..Evidence::default() })
    };
    let evidence: BTreeMap<_, _> =
        questions(std::slice::from_ref(timeline), &services).into_iter().map(reply).collect();
    Diagnoser::new(&services, &evidence, &none).diagnose(timeline).iter().map(ToString::to_string).collect()
}

#[test]
fn each_open_part_has_the_cause_of_its_own_delivery_and_the_join_is_not_blamed() {
    for (keys, names) in [(PARTS, ["o:b", "o:c"]), (SHARED, ["#2", "#3"])] {
        let mut story = Story::new();
        let [a, b, c] = story.fan("shop.asked", keys);
        story.add("bank.paid", keys[0], a);
        let timeline = story.timeline(&[JOIN, "shop.asked > bank.paid"], &services());
        let id = Uuid::from_u128(c.into());
        let expected = [
            format!("Paid of bank for {} (1 of 3 answered): dead letter: pay failed on {id} (rejected): no", names[1]),
            format!("Paid of bank for {} (1 of 3 answered): retrying: pay failed 2 times: no", names[0]),
        ];
        assert_eq!(diagnosed(&timeline, &[(b.into(), "retrying"), (c.into(), "dead")]), expected);
    }
}

#[test]
fn a_failing_delivery_is_blamed_also_in_a_service_that_has_no_declared_step() {
    let timeline = wide(3, |part| format!("o:{part}")).timeline(&[JOIN], &services());
    assert_eq!(diagnosed(&timeline, &[(3, "retrying")]), ["Paid of bank for o:1: retrying: pay failed 2 times: no"]);
}

#[test]
fn the_answers_that_a_join_has_counted_are_no_cause_while_another_is_retried() {
    let timeline = wide(3, |part| format!("o:{part}")).timeline(&[JOIN, "bank.paid > shop.done"], &services());
    assert_eq!(diagnosed(&timeline, &[(3, "retrying")]), ["Paid of bank for o:1: retrying: pay failed 2 times: no"]);
}

/// The nanoseconds for which this thread has had a processor. Unlike elapsed time, they do not grow with the machine's load.
#[cfg(target_os = "linux")]
fn processor_time() -> u64 {
    // The kernel adds the current time slice when the thread yields.
    std::thread::yield_now();
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    statistics.split(' ').next().unwrap().parse().unwrap()
}

#[cfg(target_os = "linux")]
#[test]
fn sixteen_times_the_parts_take_about_sixteen_times_the_processor_time() {
    let steps = [JOIN, PAY, "bank.paid > shop.done", "shop.asked bank.paid > mail.sent"];
    let keys: [fn(u64) -> String; 2] = [|part| format!("o:{part}"), |_| "o".to_owned()];
    for key in keys {
        let [few, many] = [250, 4_000].map(|parts| {
            let story = wide(parts, key);
            let before = processor_time();
            let timeline = story.timeline(&steps, &services());
            assert!(timeline.to_string().contains(&format!("{} of {parts} answered", parts - 1)));
            assert!(diagnosed(&timeline, &[(3, "dead")])[0].contains("dead letter"));
            processor_time() - before
        });
        // Quadratic work would make it 256 times as much.
        assert!(many < few * 100, "{few} ns for 250 parts, {many} ns for 4,000");
    }
}
