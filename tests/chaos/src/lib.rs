//! The chaos suite: runs seeded fault schedules against real processes of the whole shop. After each run, the checker of the
//! end-to-end tests verifies the guarantees.
//!
//! | | |
//! |---|---|
//! | `schedule`, `generate`, `sweep`, `sets` | the faults of a run; pure, so that a seed determines them |
//! | `driver` | starts a shop, applies load, injects and heals faults, checks the result |
//! | `invariants`, `coverage` | which guarantees were checked, which fail-points were reached |
//! | `library` | the shop in Python and in TypeScript, with its orders and checks |
//! | `minimise` | the smallest list of faults that still fails |
//! | `suite`, `report` | runs many schedules, reports their results |
//! | `mutations` | mutation tests: whether the suite notices a guarantee that is broken on purpose |
//!
#![doc = include_str!("suite.md")]

mod cli;
mod coverage;
mod dice;
mod driver;
mod generate;
mod invariants;
mod library;
mod minimise;
mod mutations;
mod outcome;
mod report;
mod schedule;
mod sets;
mod suite;
mod sweep;

pub use cli::main;
