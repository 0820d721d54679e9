//! Keeps order per key across the replicas of a service, with one durable consumer.
//!
//! All replicas pull to one reply subject, so each receives every delivery, and keeps those of the buckets that it owns
//! ([`group`]). Order rests on one rule ([`intake`]): a replica starts an event only after each earlier event of its key has
//! passed through its own lane, or is known to be settled. When it takes over a bucket or misses a delivery, it first reads the
//! unsettled events from the stream ([`catch_up`]).
//!
//! Ownership therefore only saves work, and needs no lease. Two replicas that both believe that they own a bucket try its
//! events in the same order, and the inbox claim lets one of them commit each.

mod buckets;
mod catch_up;
mod group;
mod intake;
mod share;

pub(super) use share::Share;
