//! Runs a schedule: starts a shop, applies load, injects and heals faults, and checks the result.

mod books;
mod broker;
mod cluster;
mod commits;
mod database;
mod disk;
mod histories;
mod keep;
mod key_order;
mod library;
mod limits;
mod links;
mod load;
mod mails;
mod order;
mod overload;
mod poison;
mod processes;
mod recovery;
mod run;
mod storm;
mod tally;
mod topology;

pub(crate) use cluster::agree;
pub(crate) use commits::Commits;
pub(crate) use histories::History;
pub(crate) use run::{Bench, Versions, run};
