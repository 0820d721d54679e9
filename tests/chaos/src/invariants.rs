//! The checks that only the chaos suite runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use acceptance::checker::{Check, Evidence, Report, Stored};
use acceptance::shop::{Deliveries, End, Placed, Service, Shop};
use anyhow::Result;
use sagamesh_testkit::{NatsCluster, wait};
use serde_json::Value;

use crate::driver::{self, Commits, History};
use crate::outcome::CheckStats;

/// The checks that not every run can make, and why.
pub(crate) const UNCHECKED: [(&str, &str); 2] = [
    ("observer", "the shop of this suite runs no observer"),
    ("replicas", "one nats-server has no replicas that could disagree"),
];
/// The most connections that a replica may have: sixteen for requests and handlers, four for the relay, and one sentinel.
const CONNECTIONS_MAX: i64 = 16 + 4 + 1;
/// The size limit for tables with short-lived rows: what a few hundred orders and their retries leave before any cleanup, plus
/// a margin. A process that writes needlessly exceeds it.
const BLOAT_MAX: i64 = 64 << 20;
/// Queries that count violations of the accounting rules that must hold at every moment. Each reads one snapshot, and compares
/// only data that one transaction writes: a charge or a refund, or stock together with its reservation.
const BOOKS: [(Service, &str, &str); 3] = [
    (
        Service::Payments,
        "accounts below zero",
        "select count(*) from (
             select from event_store group by stream_id
             having sum((payload -> 'amount' ->> 'minor')::bigint * case event_type when 'charged' then -1 else 1 end) < 0
         ) below",
    ),
    (
        Service::Payments,
        "orders with two charges, two refunds, or a refund and no charge",
        "select count(*) from (
             select from event_store where event_type in ('charged', 'refunded') group by payload ->> 'order_id'
             having count(*) filter (where event_type = 'charged') <> 1
                 or count(*) filter (where event_type = 'refunded') > 1
         ) twice",
    ),
    (
        Service::Inventory,
        "stock that is reserved without a reservation, or beyond what is on hand",
        "select count(*) from stock where reserved not between 0 and on_hand or reserved <> (
             select coalesce(sum((line ->> 'quantity')::bigint), 0)
             from reservation, jsonb_array_elements(lines) line
             where state = 'reserved' and line ->> 'sku' = sku
         )",
    ),
];
/// The status of an unexpected failure in a service.
const INTERNAL_ERROR: u16 = 500;
/// How long the nodes may take to converge once the shop is idle.
const REPLICATED_LIMIT: Duration = Duration::from_secs(30);

/// Checks the current accounts and stock, which must be consistent at every moment. A database that is down is skipped.
pub(crate) async fn books(check: &mut Check, shop: &Shop) {
    for (service, wrong, sql) in BOOKS {
        let Ok(count) = shop.servers().count(service, sql).await else { continue };
        check.item();
        let violation = format!("for a moment, {service} had {wrong}");
        check.ensure(count == 0 || check.violations().contains(&violation), || violation);
    }
}

/// Checks that every order has its expected outcome, whichever faults were injected.
pub(crate) fn ends(placed: &[Placed], evidence: &Evidence) -> Check {
    let mut check = Check::new("ends");
    for Placed { order_id, end } in placed {
        check.item();
        let (status, reason) = match end {
            End::Confirmed => ("confirmed", None),
            End::Cancelled(reason) => ("cancelled", Some(*reason)),
        };
        let row = evidence.orders.get(order_id);
        let is_expected = row.is_some_and(|row| row.status == status && row.cancel_reason.as_deref() == reason);
        check.ensure(is_expected, || format!("order {order_id} should be {end}, it is {row:?}"));
    }
    check
}

/// Checks that no request was answered with 500, which would reveal a failure that the service does not anticipate. `panics` is
/// whether the schedule made handlers panic, which excuses it.
pub(crate) fn answers(answers: &BTreeMap<u16, usize>, panics: bool) -> Check {
    let unexplained = answers.get(&INTERNAL_ERROR).filter(|_| !panics);
    let violation = unexplained.map(|count| format!("{count} requests were answered {INTERNAL_ERROR}"));
    Check::of("answers", answers.values().sum(), violation)
}

/// Checks that no process exited unexpectedly, unless it was made to panic. The supervisor restarts such a process, so no other
/// check would notice.
pub(crate) fn processes(replicas: usize, crashes: &[String], panics: bool) -> Check {
    Check::of("processes", replicas, if panics { Vec::new() } else { crashes.to_vec() })
}

/// Checks that no subscriber logged the same event as handled twice, across all processes. The tables can only show that an
/// event was handled at least once.
pub(crate) fn handled_once(logs: impl Iterator<Item = String>) -> Check {
    let mut check = Check::new("once");
    let mut handled = BTreeSet::new();
    for log in logs {
        let lines = log.lines().filter(|line| line.contains("delivered"));
        let lines = lines.filter_map(|line| serde_json::from_str::<Value>(line).ok());
        for line in lines.filter(|line| line["verdict"] == "handled") {
            check.item();
            let entry = format!("{} has handled {}", line["subscriber"], line["event"]);
            check.ensure(handled.insert(entry.clone()), || format!("{entry} again"));
        }
    }
    check
}

/// Checks that each durable consumer delivered each of its events exactly once, as it must in a run without a fault. The inbox
/// absorbs a redelivery, so no other check would notice.
pub(crate) fn deliveries(durables: &[Deliveries]) -> Check {
    let wrong = durables.iter().filter(|durable| durable.delivered != durable.events || durable.events == 0);
    let violation = |Deliveries { service, events, delivered }: &Deliveries| {
        format!("the {events} events of {service} took {delivered} deliveries")
    };
    Check::of("deliveries", durables.iter().map(|durable| durable.events).sum(), wrong.map(violation))
}

/// Checks that each service committed the events of a key in stream order, across its subscribers and replicas.
pub(crate) fn order(stream: &[Stored], commits: &[(Service, Commits)]) -> Check {
    let mut check = Check::new("order");
    for (service, commits) in commits {
        // Of several copies of an event, the first has the effect.
        let mut unseen = commits.clone();
        let mut previous = BTreeMap::new();
        for event in stream {
            let Some((first, last)) = event.occurrence().and_then(|id| unseen.remove(&id)) else { continue };
            let Some((earlier, committed)) = previous.insert(event.key(), (event.kind(), last)) else { continue };
            check.item();
            check.ensure(first >= committed, || {
                format!("{service} handled {} of {} before {earlier}", event.kind(), event.key())
            });
        }
    }
    check
}

/// Checks that no resources leak: no unsent rows, lock waits, sessions beyond the pools, long-open transactions or table bloat.
pub(crate) async fn bounded(shop: &Shop) -> Result<Check> {
    let replicas = i64::try_from(shop.replicas(Service::Orders).len())?;
    let questions = [
        ("unsent events", "select count(*) from mesh.outbox", 0),
        ("events that the relay dead-lettered", "select count(*) from mesh.outbox_dead", 0),
        (
            "transactions open for longer than a minute",
            "select count(*) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()
             and xact_start < clock_timestamp() - interval '1 minute' and backend_type = 'client backend'",
            0,
        ),
        (
            "sessions that wait for a lock",
            "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'",
            0,
        ),
        (
            "sessions",
            "select count(*) from pg_stat_activity where datname = current_database() and usename <> 'postgres'",
            replicas * CONNECTIONS_MAX,
        ),
        (
            "bytes in tables that hold next to nothing at rest",
            "select sum(pg_total_relation_size(class.oid))::bigint
             from pg_class class join pg_namespace space on space.oid = class.relnamespace
             where space.nspname = 'mesh' and class.relname in
                 ('outbox', 'outbox_lease', 'outbox_relay', 'delivery_attempt', 'task_lease', 'reconcile_state')",
            BLOAT_MAX,
        ),
    ];
    let mut check = Check::new("bounded");
    for service in Service::ALL {
        for (what, sql, most) in questions {
            check.item();
            let count = shop.servers().count(service, sql).await?;
            check.ensure(count <= most, || format!("{service} has {count} {what}, at most {most} may be there"));
        }
    }
    Ok(check)
}

/// Checks that every node of a cluster reports the same stream state.
pub(crate) async fn replicas(cluster: &NatsCluster) -> Check {
    let agreed = wait::until("the nodes to agree", REPLICATED_LIMIT, || driver::agree(cluster)).await;
    Check::of("replicas", cluster.nodes().len(), agreed.err().map(|apart| apart.to_string()))
}

/// Checks that every node of a cluster holds the same message at each stream sequence. A node that cannot be read fails the
/// check.
pub(crate) fn histories(of_each_node: Result<Vec<History>>) -> Check {
    let histories = match of_each_node {
        Ok(histories) => histories,
        Err(error) => return Check::of("histories", 1, [format!("{error:#}")]),
    };
    let violations = histories.windows(2).enumerate().filter_map(|(node, pair)| {
        let sequences = 0..pair[0].len().max(pair[1].len());
        let mut apart = sequences.filter(|index| pair[0].get(*index) != pair[1].get(*index));
        let next = node + 1;
        let first = apart.next()? + 1;
        let count = 1 + apart.count();
        Some(format!("nodes {node} and {next} differ at {count} sequences, from sequence {first} on"))
    });
    Check::of("histories", histories.iter().map(Vec::len).sum(), violations)
}

/// Lists how many items each check examined.
pub(crate) fn looked(report: &Report) -> Vec<CheckStats> {
    let stats = |check: &Check| CheckStats {
        check: check.name().to_owned(),
        items: check.items(),
        violations: check.violations().len(),
    };
    report.checks().iter().map(stats).collect()
}

#[cfg(test)]
mod tests {
    use acceptance::checker::{self, OrderRow, Record};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_manual_defines_every_acceptance_check() {
        let report = checker::check(&Evidence::default(), &Record::default(), &checker::Expected::default());
        let looked = looked(&report);
        let manual = include_str!("suite.md");
        assert!(looked.len() >= 7 && looked.iter().all(|it| manual.contains(&format!("`{}`", it.check))), "{looked:?}");
    }

    #[test]
    fn a_status_500_is_a_violation_unless_panics_were_injected() {
        let good = BTreeMap::from([(201, 4), (503, 2)]);
        let bad = BTreeMap::from([(201, 4), (500, 1)]);
        assert!(answers(&good, false).is_clean() && answers(&bad, true).is_clean());
        assert!(!answers(&bad, false).is_clean() && !answers(&BTreeMap::new(), false).is_clean());
    }

    #[test]
    fn an_unexpected_exit_is_a_violation_unless_panics_were_injected() {
        let crashes = ["orders-0: exit status: 1".to_owned()];
        assert!(processes(6, &[], false).is_clean() && processes(6, &crashes, true).is_clean());
        assert!(!processes(6, &crashes, false).is_clean());
    }

    #[test]
    fn an_event_handled_twice_by_one_subscriber_is_a_violation() {
        let line = |subscriber: &str, verdict: &str| {
            serde_json::json!({ "message": "delivered", "verdict": verdict, "subscriber": subscriber, "event": "1" })
                .to_string()
        };
        let beside = |other| handled_once([line("charge", "handled"), other].into_iter()).is_clean();
        assert!(beside(line("charge", "duplicate")) && beside(line("reserve", "handled")));
        assert!(!beside(line("charge", "handled")));
    }

    #[test]
    fn a_redelivery_or_a_consumer_without_events_is_a_violation() {
        let of = |events, delivered| Deliveries { service: "orders".to_owned(), events, delivered };
        assert!(deliveries(&[of(5, 5), of(7, 7)]).is_clean());
        assert_eq!(deliveries(&[of(5, 5), of(7, 8)]).violations(), ["the 7 events of orders took 8 deliveries"]);
        assert!(!deliveries(&[of(5, 5), of(0, 0)]).is_clean() && !deliveries(&[]).is_clean());
    }

    #[test]
    fn nodes_with_equal_counts_but_different_messages_are_a_violation() {
        let of = |nodes: [&str; 3]| histories(Ok(nodes.map(|node| node.bytes().map(Into::into).collect()).into()));
        assert!(of(["abc", "abc", "abc"]).is_clean());
        assert_eq!(of(["abc", "abc", "axy"]).violations(), ["nodes 1 and 2 differ at 2 sequences, from sequence 2 on"]);
        assert!(!of(["ab", "abc", "abc"]).is_clean() && !of(["", "", ""]).is_clean());
        assert!(!histories(Err(anyhow::anyhow!("it does not lead"))).is_clean());
    }

    #[test]
    fn a_wrong_outcome_or_a_missing_order_is_a_violation() {
        let order_id = Uuid::from_u128(1);
        let row = |status: &str, reason: Option<&str>| OrderRow {
            status: status.to_owned(),
            cancel_reason: reason.map(str::to_owned),
            total: 1,
            stage: status.to_owned(),
        };
        let mut evidence = Evidence::default();
        let placed = [Placed { order_id, end: End::Cancelled("out_of_stock") }];
        assert!(!ends(&placed, &evidence).is_clean());
        evidence.orders.insert(order_id, row("cancelled", Some("out_of_stock")));
        assert!(ends(&placed, &evidence).is_clean());
        evidence.orders.insert(order_id, row("cancelled", Some("payment_declined")));
        assert!(!ends(&placed, &evidence).is_clean());
        evidence.orders.insert(order_id, row("confirmed", None));
        assert!(!ends(&placed, &evidence).is_clean());
        assert!(!ends(&[], &evidence).is_clean());
    }
}
