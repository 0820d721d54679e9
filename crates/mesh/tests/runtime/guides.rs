//! The code that the guides quote, compiled and run.

mod billing;
mod listings;
mod payments;
mod tenants;
