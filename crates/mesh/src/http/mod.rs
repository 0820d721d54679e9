//! The HTTP API: operations with idempotency keys, problem details, cursor pagination and admin endpoints.

mod admin;
mod backlog;
mod bearer;
mod body;
mod call;
mod cursor;
mod database;
mod erased;
mod grouping;
mod head;
pub(crate) mod idempotency;
mod layers;
mod locate;
#[cfg(feature = "openapi")]
mod openapi;
mod operation;
mod path;
mod probe;
mod problem;
mod query;
pub(crate) mod record;
mod reply;
mod rerun;
mod route;
mod secret_types;
pub(crate) mod secrets;
mod server;
mod shared;
mod transaction;
mod wait;

pub use bearer::BearerToken;
pub use body::NoBody;
pub use cursor::{Cursor, Limit, Page};
pub(crate) use database::guard;
pub use head::RequestHead;
#[cfg(feature = "openapi")]
pub use openapi::openapi;
pub use operation::Operation;
pub use path::Path;
pub use probe::ProbeReply;
pub(crate) use probe::probe;
pub use problem::{FieldError, Problem};
pub use query::Query;
pub use reply::Reply;
pub use rerun::Rerun;
pub use route::{post, put};
pub(crate) use server::{router, serve, serve_while_starting};

/// Largest request body, in bytes.
pub const BODY_BYTES_MAX: usize = 256 * 1024;
