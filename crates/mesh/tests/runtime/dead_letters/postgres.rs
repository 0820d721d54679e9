//! Tests what only the dead letters in PostgreSQL do.

mod operations;
mod rehearsal;
mod release;
mod suspects;
