//! The system tests of services in TypeScript and Python, and of their sidecar.
//!
//! The checks of `suite` run against every adapter. What no adapter takes part in runs once, in one of the languages.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod acts;
mod adapters;
mod alone;
mod compatibility;
mod edits;
mod explore;
mod failovers;
mod incidents;
mod languages;
mod lone;
mod outages;
mod own_servers;
mod packages;
mod released;
mod replays;
mod retention;
mod sagas;
mod sidecar;
mod starts;
#[expect(dead_code, reason = "the other test programs use the rest")]
#[path = "../suite/mod.rs"]
mod suite;
mod supervisor;
mod tickets;
mod timing;

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");
