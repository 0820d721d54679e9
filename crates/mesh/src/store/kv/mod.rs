//! Services without a database: their memory is a bucket of JetStream's key-value store.
//!
//! What is decided about a delivery is what [`crate::delivery`] decides for every service. What differs is the guarantee: a
//! handler's effect, a mail for instance, cannot be one commit with the record of it. So the record is written before and
//! after. A claim comes before the handler, under the number of the execution; when the handler is done, the claim becomes
//! a settlement. Each write replaces exactly the revision that was read.
//!
//! An effect therefore happens **at least once**, and twice only when a process ends, or is cut off from the bucket for
//! longer than an execution may take, between the effect and its record; when the server came back without that record; or
//! when the connection was lost before it, and a key that the handler wrote no longer has its write. Such a repeat may come
//! after later facts of its key. Whoever receives it can tell: the id of the fact is the same each time. A claim that a process
//! left behind is an execution like any other: it is counted, and the delivery is tried again when the claim has stood for
//! longer than an execution takes.

pub(crate) mod dead_letters;
pub(crate) mod declared;
mod entry;
pub(crate) mod explain;
pub(crate) mod inbox;
pub(crate) mod redrive;
mod standing;

pub(crate) use inbox::KvInbox;

/// What was delivered.
pub(crate) const INBOX: &str = "inbox";
/// What was kept.
pub(crate) const DEAD: &str = "dead";
