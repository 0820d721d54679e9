//! The code that the guides quote, compiled and run.

mod billing;
mod payments;
mod tenants;
