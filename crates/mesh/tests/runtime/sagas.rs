//! Tests local saga state, on the trip of the project template and on a tally that several flows share.

mod capture;
mod guide;
mod join;
mod parts;
mod state;
