//! The acceptance test harness: runs the shop as real processes on a real nats-server and real databases, and injects faults.
//!
//! [`shop`] starts the shop and injects the faults; [`checker`] verifies afterwards that every guarantee held. The tests are in
//! `shop/` and `e2e/`.
//!
//! | folder | program | holds |
//! |---|---|---|
//! | `shop/` | `shop` | order flows, cancellations, bad requests, kills before an acknowledgement, one replay and one search |
//! | `e2e/` | `system_e2e` | a module for each scenario: kills, outages, rollouts, failovers, mails, erasure, hostile input, upgrades |
//! | `replay/` | `system_replay` | `capture`, `replay` and `explore` on the shop, and on builds of it with one bug each |
//! | `flows/` | | captures of a confirmed order and of each way to fail, replayed against the shop and each service alone |
//! | `model/` | `model` | every interleaving of the shop's state machines |
//!
//! A scenario belongs here if it needs real processes or the whole shop. Test what one service can show in `crates/mesh/tests`.
//! A test that does no lasting damage goes into `shop/shared/`, where the tests take turns in one shop. Leases last an hour in the
//! program `shop`, so start its shops with `expiring_leases()`: the supervisor then expires a process's leases before it starts the next.
//!
//! The services are one program built with fail-points, as in `shop-under-test orders serve`, and `orders-next` plays the next release.
//! They have the permissions of `nats/users.json`. A supervisor restarts whatever exits, and a failed test names the directory with its
//! logs. The checker's own tests corrupt a small data set in about forty ways, and require it to find each.

pub mod checker;
pub mod program;
pub mod shop;
