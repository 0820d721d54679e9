//! Runs the whole project on real servers.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

#[path = "../../bank/mock.rs"]
mod bank;
mod dev;
mod explore;
#[path = "../../services/checkout/src/order.rs"]
mod order;
mod project;
mod races;
mod upgrade;
