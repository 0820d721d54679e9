//! Dead letters of a service without a database as an operator has to do with them: looked at, run again, discarded.
//!
//! What goes with what, what a letter says after it failed again, and when an operation stops by itself is decided as for
//! every service, in [`crate::store::postgres::dead_letter`]. What differs is the memory. An operation is an entry beside the letters, which
//! one process works on at a time. A letter is run under a claim in the inbox, and taken away when that has become a
//! settlement: a process that ends before leaves the letter, one that ends after leaves a letter that the next look finds
//! settled. As for every delivery without a database, an effect whose record could not be written may happen again.
//!
//! An operation takes its members one by one. What goes on by itself does so for several keys at a time.

mod act;
mod operation;
mod operations;
mod read;
mod redriver;
mod release;

pub(crate) use redriver::KvRedriver;
