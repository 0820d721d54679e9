//! The checks of the charts' documentation that need Helm or kubectl.

#![expect(clippy::unwrap_used, reason = "a panic in a test helper fails the test")]

mod commands;
mod production;
