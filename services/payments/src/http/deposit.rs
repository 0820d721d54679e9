//! `POST /accounts/{customer_id}/deposits`.

use axum::routing::MethodRouter;
use sagamesh::Mesh;
use sagamesh::http::{BearerToken, FieldError, Path, post};
use sagamesh::prelude::*;
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::read::no_such_account;
use super::view::AccountView;
use crate::ledger;

/// A deposit into an account.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Deposit)]
pub struct NewDeposit {
    /// In minor units of the account's currency.
    #[schema(minimum = 1, maximum = 9_007_199_254_740_991_i64)]
    amount: i64,
}

/// Deposit money
#[utoipa::path(
    post,
    path = "/accounts/{customer_id}/deposits",
    operation_id = Deposit::NAME,
    params(("customer_id" = Uuid, Path)),
    request_body = NewDeposit,
    responses((status = OK, description = "The account after the deposit.", body = AccountView)),
    security(("token" = []), ()),
)]
pub(super) fn route(token: &BearerToken) -> MethodRouter<Mesh> {
    token.guard(post(Deposit))
}

/// Credits a deposit to an account.
#[operation("deposit")]
pub async fn deposit(tx: &mut Tx, Path(customer_id): Path<Uuid>, deposit: NewDeposit) -> Result<Reply, Problem> {
    let account = ledger::load_for_update(tx, customer_id).await?;
    let account = account.ok_or_else(|| no_such_account(customer_id))?;
    let entry = account
        .deposit(deposit.amount)
        .map_err(|refused| Problem::invalid(vec![FieldError::new("amount", refused.to_string())]))?;
    let account = ledger::append(tx, customer_id, Some(account), &entry).await?;
    Ok(Reply::ok(&AccountView::from(&account)))
}
