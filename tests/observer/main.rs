//! Tests `meshctl observer` against real servers.

mod access;
mod desk;
mod erasure;
mod index;
mod long_flows;
mod outages;
mod parts;
mod proxy;
mod read_model;
mod repair;
pub(crate) mod rig;
mod shop;
