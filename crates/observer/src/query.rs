//! The methods of [`crate::Observer`] that answer requests. Roles and masking are enforced here, for the API and the pages.

mod act;
mod ask;
mod dead;
mod deliveries;
mod events;
mod filter;
mod flow;
mod history;
mod list;
mod mask;
mod operations;
mod overview;
mod paging;
mod parts;
mod reason;
mod related;
mod sagas;
mod services;
mod subscriber;
mod waits;

pub use filter::{DeadFilter, FlowFilter};
pub(crate) use filter::{cursor_at, parameter, parse};
pub(crate) use flow::Version;
pub use paging::Paging;
