//! An [`Operation`] behind a trait object. The route and its transactions are then compiled once, in this crate, and not again for
//! each operation in every build of a service.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use envelope::FlowContext;
use futures_util::future::BoxFuture;
use serde_json::Value;
use sqlx::PgPool;

use super::body::{self, Parsed};
use super::{Operation, Path, Problem, Reply, RequestHead, secrets};
use crate::Tx;

/// The constants of an operation.
pub(super) struct Declaration {
    pub(super) name: &'static str,
    pub(super) shares_transactions: bool,
    pub(super) is_recorded: bool,
    /// Lists the fields of a request's record that are secret.
    pub(super) secret_fields: fn(&Value) -> BTreeSet<String>,
    pub(super) personal: &'static [&'static str],
    pub(super) wait: Duration,
}

/// Parses the body of a request whose path has been parsed.
pub(super) type BodyParser = Box<dyn FnOnce(&HeaderMap, &[u8]) -> Result<Parsed<Box<dyn Invocation>>, Problem> + Send>;

/// The methods of [`Operation`], without its types.
pub(super) trait ErasedOperation: Send + Sync {
    fn declaration(&self) -> &'static Declaration;

    fn parse_path(self: Arc<Self>, parts: &mut Parts) -> BoxFuture<'_, Result<BodyParser, Problem>>;

    fn context(&self, request: &RequestHead) -> Result<FlowContext, Problem>;

    fn user(&self, request: &RequestHead) -> Result<Option<String>, Problem>;

    fn outcome<'a>(&'a self, tx: &'a mut Tx, key: &'a str) -> BoxFuture<'a, Result<Option<Reply>, Problem>>;

    fn is_backlogged<'a>(&'a self, pool: &'a PgPool) -> BoxFuture<'a, sqlx::Result<bool>>;
}

/// An operation with the parsed path and body of one request. It may run several times.
pub(super) trait Invocation: Send + Sync {
    fn execute<'a>(&'a self, tx: &'a mut Tx) -> BoxFuture<'a, Result<Reply, Problem>>;
}

struct TypedInvocation<O: Operation> {
    operation: Arc<O>,
    path: O::Path,
    body: O::Body,
}

impl<O: Operation> ErasedOperation for O {
    fn declaration(&self) -> &'static Declaration {
        &Declaration {
            name: O::NAME,
            shares_transactions: O::SHARES_TRANSACTIONS,
            is_recorded: O::RECORDED,
            secret_fields: secrets::declared::<O>,
            personal: O::PERSONAL,
            wait: O::WAIT,
        }
    }

    fn parse_path(self: Arc<Self>, parts: &mut Parts) -> BoxFuture<'_, Result<BodyParser, Problem>> {
        Box::pin(async move {
            let Path(path) = Path::from_request_parts(parts, &()).await?;
            let parser: BodyParser = Box::new(move |headers, bytes| {
                let Parsed { value: body, json } = body::parse(headers, bytes)?;
                Ok(Parsed { value: Box::new(TypedInvocation { operation: self, path, body }), json })
            });
            Ok(parser)
        })
    }

    fn context(&self, request: &RequestHead) -> Result<FlowContext, Problem> {
        Operation::context(self, request)
    }

    fn user(&self, request: &RequestHead) -> Result<Option<String>, Problem> {
        Operation::user(self, request)
    }

    fn outcome<'a>(&'a self, tx: &'a mut Tx, key: &'a str) -> BoxFuture<'a, Result<Option<Reply>, Problem>> {
        Box::pin(Operation::outcome(self, tx, key))
    }

    fn is_backlogged<'a>(&'a self, pool: &'a PgPool) -> BoxFuture<'a, sqlx::Result<bool>> {
        Box::pin(Operation::is_backlogged(self, pool))
    }
}

impl<O: Operation> Invocation for TypedInvocation<O> {
    fn execute<'a>(&'a self, tx: &'a mut Tx) -> BoxFuture<'a, Result<Reply, Problem>> {
        Box::pin(self.operation.execute(tx, self.path.clone(), self.body.clone()))
    }
}
