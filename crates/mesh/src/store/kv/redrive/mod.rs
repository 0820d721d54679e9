//! Lists, redrives and discards the dead letters of a service without a database.
//!
//! The rules are those of every service, in [`crate::store::postgres::dead_letter`]: which dead letters go together, what a
//! repeated failure records, and when an operation stops automatically. Only the storage differs. An operation is an entry in
//! the dead-letter bucket, and one process works on it at a time. A dead letter runs under a claim in the inbox, and is removed
//! once that claim is settled. A crash before the settlement leaves the dead letter; a crash after it leaves one that the next
//! run finds settled. As for every delivery without a database, an effect whose record could not be written may be repeated.
//!
//! An operation processes its members one by one. Automatic retries run for several keys at a time.

mod act;
mod operation;
mod operations;
mod read;
mod redriver;
mod release;

pub(crate) use redriver::KvRedriver;
