//! The acceptance test harness: runs the shop as real processes on a real nats-server and real databases, and injects faults.
//!
//! [`shop`] starts the shop and injects the faults; [`checker`] verifies afterwards that every guarantee held. The tests are in
//! `shop/` and `e2e/`.

pub mod checker;
pub mod program;
pub mod shop;
