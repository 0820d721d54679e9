//! Tests local saga state under load.

mod join;
