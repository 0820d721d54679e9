//! Tests `meshctl observer` against real servers.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod access;
mod erasure;
mod long_flows;
mod outages;
mod proxy;
mod read_model;
mod rig;
mod shop;
