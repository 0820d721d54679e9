//! Lists, redrives and discards the dead letters of a service without a database.
//!
//! The rules are those of every service, in [`crate::store::redrive`]. Only the storage differs. A job is an entry in the
//! dead-letter bucket, and one process works on it at a time. A dead letter runs under a claim in the inbox, and is removed once
//! that claim is settled. A crash before the settlement leaves the dead letter; a crash after it leaves one that the next run
//! finds settled. As for every delivery without a database, an effect whose record could not be written may be repeated.
//!
//! Neither of the engine's tasks reads the bucket's entries while it is unchanged and nothing is known to be waiting.

mod history;
mod job;
mod job_entries;
mod jobs;
mod preview;
mod read;
mod redriver;
mod release;
mod rerun;

pub(crate) use redriver::KvRedriver;
