//! The subcommands of `meshctl`. Each module has one subcommand's arguments, implementation and output.

pub mod capture;
pub(crate) mod contracts;
pub mod dead;
pub mod demo;
mod demo_run;
pub(crate) mod dev;
pub mod doctor;
pub(crate) mod erase;
pub(crate) mod explore;
pub mod flows;
pub mod graph;
pub mod nats;
pub(crate) mod observer;
pub mod outbox;
pub(crate) mod pod;
pub mod reconcile;
pub mod relay;
pub mod replay;
pub mod scaffold;
pub(crate) mod secrets;
#[cfg_attr(not(feature = "shop"), path = "commands/no_shop.rs")]
pub(crate) mod shop;
#[cfg_attr(not(feature = "shop"), path = "commands/no_shop_contracts.rs")]
pub(crate) mod shop_contracts;
pub mod streams;
pub(crate) mod subscribers;
pub mod sync;
