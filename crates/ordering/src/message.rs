//! The properties of a message that order depends on.

/// Where a message is in the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The bucket of its key.
    pub bucket: usize,
    /// Its stream sequence.
    pub sequence: u64,
}

/// The party among which a subscriber is fair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tenant {
    /// A hash of the context value.
    pub id: i64,
    /// The most messages of this tenant that may run at the same time.
    pub running_max: usize,
}

/// An event that was delivered by the consumer, or read from the stream.
pub trait Message {
    /// The key within which order holds.
    fn key(&self) -> &str;

    /// Its place in the stream.
    fn position(&self) -> Position;

    /// Its tenant, if one of its subscribers is fair among tenants.
    fn tenant(&self) -> Option<Tenant>;

    /// Whether this is the consumer's first delivery of the event. No copy is then looked for in its lane.
    fn is_first_delivery(&self) -> bool;

    /// Whether both are the same event.
    fn is_copy_of(&self, other: &Self) -> bool;

    /// Takes from a later copy the means to acknowledge the event.
    fn merge(&mut self, copy: Self);

    /// Whether a handler may have begun the event, here or in another process.
    fn may_have_run(&self) -> bool;

    /// Records that a handler may have begun the event in another process, so that its next attempt is counted.
    fn mark_as_tried(&mut self);
}
