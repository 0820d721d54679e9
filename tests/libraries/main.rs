//! The quick tests of services in TypeScript and Python: their descriptions, their generated projects, and one adapter of each
//! library. The slow tests, and those of the sidecar without a library, are in `system`.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod adapters;
mod described;
mod joins;
mod new;
#[expect(dead_code, reason = "the system tests use the rest")]
mod suite;
mod upgrade;

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");
