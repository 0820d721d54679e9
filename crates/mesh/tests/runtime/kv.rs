//! Tests services without a database: deliveries, dead letters, crashes and outages.

mod buckets;
mod crashes;
mod dead_letters;
mod deliveries;
mod failures;
mod lost_writes;
mod outages;
pub(crate) mod probe;
pub(crate) mod world;
