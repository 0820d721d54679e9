//! Tests what only the dead letters in PostgreSQL do.

mod operations;
mod paced;
mod postponed;
