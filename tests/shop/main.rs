//! The shop as real processes on real servers, in tests that load cannot fail. The slow ones are in `e2e/` and `replay/`.
//!
//! The services are patient here, so the harness expires the leases of a process that has ended.

mod arrows;
mod bad_input;
#[path = "../e2e/bed.rs"]
mod bed;
mod catalogue;
mod kills;
#[path = "../replay/project.rs"]
#[expect(dead_code, reason = "the other builds are for `system_replay`")]
mod project;
mod replays;
mod shared;
#[path = "../e2e/sweep.rs"]
mod sweep;
