//! The example shop inside `meshctl`: its services, a client of their routes, and the check of its contracts. Built with the
//! feature `shop` only.

pub(crate) mod contracts;
pub mod demo_data;
mod http;
pub mod services;
mod token;

pub use http::*;
