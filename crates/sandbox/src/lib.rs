//! Runs the services of a project on private servers, one step at a time. `meshctl replay` and `meshctl explore` work in it.
//!
//! [`servers`] starts PostgreSQL and NATS, and a [`replica`] of each service; `meshctl dev` starts its processes in the same way,
//! and shares their [`supervisor`] with `meshctl run`.
//! A [`dump`] or a [`load`] fills a database, and the services run in a [`network`] of their own.
//! The [`stepped`] mesh hands each step to its service. [`source`] reads the captures that run there, and [`output`] writes them.
//! The [`judge`] says how a flow has ended, and [`rows`] compares what two runs have written.
//! [`writes`] records the rows of each step, and [`standalone`] finds those of a dump that a flow needs.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

pub mod contracts;
pub mod diverted;
pub mod dump;
pub mod errors;
pub mod judge;
pub mod load;
pub mod network;
pub mod output;
pub mod ports;
pub mod replica;
pub mod rows;
pub mod servers;
pub mod source;
pub mod standalone;
pub mod start;
pub mod stepped;
#[cfg(feature = "testing")]
pub mod story;
pub mod supervisor;
mod tables;
pub mod teams;
pub mod users;
pub mod writes;
