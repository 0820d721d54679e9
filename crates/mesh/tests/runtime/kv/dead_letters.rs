//! Tests what only the dead letters in buckets do. The rest is in [`crate::dead_letters`].

mod explain;
mod operations;
mod paced;
mod release;
