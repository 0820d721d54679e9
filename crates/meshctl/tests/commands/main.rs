//! Tests the commands of `meshctl` as processes, against real servers. The slow tests, and those that depend on a real time limit,
//! are in `../system`.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod any_project;
mod server;
mod verbs;
