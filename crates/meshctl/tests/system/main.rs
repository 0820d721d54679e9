//! Tests the commands of `meshctl` with clusters, outages, Helm, and real time limits.
//!
//! The fixtures that the quick tests also use are in `../commands`.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod any_project;
mod server;
mod verbs;
