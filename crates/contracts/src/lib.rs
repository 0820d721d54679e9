//! What any project declares its events with: contracts, flows, money and open sets of codes, and the forms in which they are
//! written down for tools and other languages. It knows no event of its own, and brings no runtime along.

pub mod asyncapi;
pub mod catalogue;
pub mod contract;
pub mod flow;
pub mod money;
mod open_enum;
mod outcome;

pub use contract::{Contract, FactDeclaration, TwinDeclaration, declare, fact, twin};
pub use envelope::Event;
pub use flow::{Flow, Step};
pub use money::{Currency, Money, MoneyError};
pub use outcome::{Outcome, OutcomeKind};
