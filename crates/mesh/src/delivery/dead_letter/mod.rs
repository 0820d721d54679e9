//! Dead-letter types and the rules that both stores follow. No I/O.

pub(crate) mod filter;
pub(crate) mod payload;
pub(crate) mod plan;
pub(crate) mod refusal;
pub(crate) mod signature;
