//! The code that the guides quote, compiled and run.

mod billing;
mod tenants;
