//! Runs the services of a project on private servers, one step at a time. `meshctl replay` and `meshctl explore` work in it.
//!
//! [`servers`] starts PostgreSQL and NATS, and a [`replica`] of each service; `meshctl dev` starts its processes in the same way.
//! A [`dump`] or a [`load`] fills a database.
//! The [`stepped`] mesh hands each step to its service. [`source`] reads the captures that run there, and [`output`] writes them.
//! The [`judge`] says how a flow has ended, and [`rows`] compares what two runs have written.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

pub mod contracts;
pub mod dump;
pub mod errors;
pub mod judge;
pub mod load;
pub mod output;
pub mod ports;
pub mod replica;
pub mod rows;
pub mod servers;
pub mod source;
pub mod start;
pub mod stepped;
#[cfg(feature = "testing")]
pub mod story;
pub mod teams;
pub mod users;
