//! Tests the commands of `meshctl` as processes, against real servers.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod any_project;
mod installed;
mod observer;
mod server;
mod verbs;
