//! Tests services without a database: deliveries, buckets and dead letters.

mod buckets;
mod dead_letters;
mod deliveries;
mod failures;
