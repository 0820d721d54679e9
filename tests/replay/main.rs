//! Capture and replay from the command line, with real processes and servers.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod bugs;
mod captures;
mod capturing;
mod explore;
mod project;
mod safety;
