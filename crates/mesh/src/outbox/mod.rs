//! The transactional outbox: staging and inserting events, and the relay, scheduler and reconciler that work on its tables.

pub(crate) mod flows;
pub(crate) mod handover;
pub(crate) mod held;
mod insert;
pub(crate) mod joining;
pub(crate) mod reconcile;
pub(crate) mod relay;
pub(crate) mod report;
pub(crate) mod retry;
pub(crate) mod schedule;
mod staged;
pub(crate) mod status;
pub(crate) mod wake;
pub(crate) mod why;

pub(crate) use insert::insert;
pub use staged::PublishError;
pub(crate) use staged::StagedEvent;

/// Bucket groups per service: the unit that relays lease.
pub(crate) const BUCKET_GROUPS: u32 = 16;

/// The group of a bucket: 16 groups of 4 neighbouring buckets.
pub(crate) fn bucket_group(bucket: u32) -> i16 {
    // A bucket is below 64, so the group is below 16.
    (bucket / (envelope::BUCKETS / BUCKET_GROUPS)) as i16
}
