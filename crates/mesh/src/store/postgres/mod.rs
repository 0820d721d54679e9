//! Inbox and dead letters in the tables of the schema `mesh`.

pub(crate) mod attempts;
pub(crate) mod batch;
pub(crate) mod claims;
pub(crate) mod dead_letter;
pub(crate) mod explain;
pub(crate) mod inbox;
