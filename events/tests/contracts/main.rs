//! Contract tests: the committed files must match the code, and the code must follow the schema rules.

#![expect(clippy::expect_used, clippy::panic, reason = "a failing step fails the test that took it")]

mod asyncapi;
mod bodies;
mod catalogue;
mod flow;
mod generated;
mod hostile;
mod needs;
mod optional;
mod released;
mod rules;
mod samples;
mod versions;
