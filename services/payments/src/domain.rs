//! Accounts, payments and their state transitions. Pure logic: no I/O, no clock and no id generation.

mod account;
mod payment;

pub use account::{Account, DepositRefused, Entry, LedgerError};
pub use payment::{Bill, Charge, Decision, Input, Kept, NotPositive, Payment, on};
