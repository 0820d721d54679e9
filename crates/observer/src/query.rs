//! The methods of [`crate::Observer`] that answer requests. Roles and masking are enforced here, for the API and the pages.

mod act;
mod dead;
mod deliveries;
mod events;
mod filter;
mod flow;
mod list;
mod mask;
mod overview;
mod paging;
mod parts;
mod related;
mod sagas;
mod services;
mod subscriber;
mod waits;

pub use filter::{DeadFilter, FlowFilter};
pub(crate) use filter::{parameter, parse};
pub(crate) use flow::Version;
pub use paging::Paging;
