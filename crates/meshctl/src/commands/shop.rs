//! The commands for the example shop, and its parts of `demo` and `contracts check`. Built with the feature `shop` only.

pub(super) mod contracts;
pub(super) mod demo;
pub mod load;
pub mod order;
