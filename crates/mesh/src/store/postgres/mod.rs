//! Inbox and dead letters in the tables of the schema `mesh`.

use std::sync::Arc;

use sqlx::PgPool;

use crate::base::context::ServiceContext;
use batch::savepoints::Care;

pub(crate) mod attempts;
pub(crate) mod batch;
pub(crate) mod claims;
pub(crate) mod dead_letter;
pub(crate) mod explain;
pub(crate) mod inbox;

/// The tables of the schema `mesh`.
#[derive(Debug, Clone)]
pub(crate) struct SqlInbox {
    pub(crate) pool: PgPool,
    pub(crate) context: Arc<ServiceContext>,
    pub(super) care: Arc<Care>,
}

impl SqlInbox {
    pub(crate) fn new(pool: PgPool, context: Arc<ServiceContext>) -> Self {
        Self { pool, context, care: Arc::default() }
    }
}
