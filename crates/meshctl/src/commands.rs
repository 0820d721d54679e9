//! The subcommands of `meshctl`. Each module has one subcommand's arguments, implementation and output.

pub mod capture;
pub mod dead;
pub mod demo;
mod demo_run;
pub(crate) mod dev;
pub(crate) mod digest;
pub(crate) mod doctor;
pub(crate) mod erase;
pub mod flows;
pub mod nats;
pub(crate) mod observer;
pub mod outbox;
pub(crate) mod pod;
mod received;
pub mod reconcile;
pub mod replay;
pub(crate) mod retire;
pub(crate) mod run;
pub(crate) mod secrets;
#[cfg_attr(not(feature = "shop"), path = "commands/no_shop.rs")]
pub(crate) mod shop;
pub(crate) mod subscribers;
