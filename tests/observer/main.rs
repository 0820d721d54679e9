//! Tests `meshctl observer` against real servers.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod access;
mod desk;
mod erasure;
mod fixtures;
mod index;
mod long_flows;
mod outages;
mod parts;
mod proxy;
mod read_model;
mod repair;
mod shop;

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");
