//! Tests services without a database: deliveries, dead letters, crashes and outages.

mod buckets;
pub(crate) mod claims;
mod crashes;
mod dead_letters;
mod deliveries;
mod failures;
mod lost_writes;
mod outages;
