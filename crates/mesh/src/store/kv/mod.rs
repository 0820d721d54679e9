//! The store for services without a database, in JetStream key-value buckets.
//!
//! [`crate::delivery`] decides about deliveries as it does for every service, but the guarantee differs: a handler's effect,
//! such as a mail, cannot commit atomically with its record. So the record is written twice: a claim with the attempt number
//! before the handler, and a settlement after it. Each write is a compare-and-set on the revision that was read.
//!
//! An effect therefore happens **at least once**. It is repeated only if:
//!
//! - between the effect and its record, the process dies or loses the bucket for longer than an execution may take;
//! - the server comes back without that record; or
//! - the connection was lost before the record, and a key that the handler wrote no longer has its write.
//!
//! A repeat may come after later events of its key. The receiver can detect it, because the event's id is the same each time.
//! An abandoned claim counts as an attempt, and the delivery is retried once the claim is older than an execution may take.

pub(crate) mod dead_letters;
pub(crate) mod declared;
mod entry;
pub(crate) mod erasure;
pub(crate) mod explain;
pub(crate) mod inbox;
mod pacing;
mod read_position;
pub(crate) mod redrive;
mod standing;

pub(crate) use inbox::KvInbox;

/// The bucket that records deliveries.
pub(crate) const INBOX: &str = "inbox";
/// The bucket that stores dead letters.
pub(crate) const DEAD: &str = "dead";
