//! The subcommands of `meshctl`. Each module has one subcommand's arguments, implementation and output.

pub(crate) mod capture;
pub(crate) mod check;
pub(crate) mod dead;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod digest;
pub(crate) mod doctor;
pub(crate) mod erase;
pub(crate) mod flows;
pub(crate) mod nats;
pub(crate) mod observer;
pub(crate) mod outbox;
pub(crate) mod pod;
mod received;
pub(crate) mod reconcile;
pub(crate) mod replay;
pub(crate) mod retire;
pub(crate) mod run;
pub(crate) mod secrets;
pub(crate) mod subscribers;
