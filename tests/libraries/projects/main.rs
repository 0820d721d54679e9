//! The slow tests of whole projects in TypeScript and Python, which `cargo xtask pre-release` runs: their linters and test runners,
//! the guide for several teams, and the search for races.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod contested;
mod generated;
mod runners;
#[expect(dead_code, reason = "the other test programs use the rest")]
#[path = "../suite/mod.rs"]
mod suite;
mod teams;

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");
