//! `POST /accounts`.

use axum::routing::MethodRouter;
use events::{Currency, Money};
use sagamesh::Mesh;
use sagamesh::http::{BearerToken, FieldError, post};
use sagamesh::prelude::*;
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::view::AccountView;
use crate::domain::Entry;
use crate::ledger;

/// The owner and the currency of a new account.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewAccount {
    customer_id: Uuid,
    /// ISO 4217 code.
    #[schema(pattern = "^[A-Z]{3}$")]
    currency: String,
}

/// Open a customer's account
#[utoipa::path(
    post,
    path = "/accounts",
    operation_id = OpenAccount::NAME,
    request_body = NewAccount,
    responses((status = CREATED, description = "The account.", body = AccountView)),
    security(("token" = []), ()),
)]
pub(super) fn route(token: &BearerToken) -> MethodRouter<Mesh> {
    token.guard(post(OpenAccount))
}

/// Opens a customer's account. Each customer has at most one.
#[operation("open-account")]
pub async fn open_account(tx: &mut Tx, account: NewAccount) -> Result<Reply, Problem> {
    let NewAccount { customer_id, currency } = account;
    if customer_id.is_nil() {
        return Err(Problem::invalid(vec![FieldError::new("customer_id", "must not be the nil UUID")]));
    }
    let balance = Currency::parse(&currency)
        .and_then(|currency| Money::new(0, currency))
        .map_err(|error| Problem::invalid(vec![FieldError::new("currency", error.to_string())]))?;
    if ledger::load_for_update(tx, customer_id).await?.is_some() {
        return Err(Problem::conflict("the customer has an account already"));
    }
    let account = ledger::append(tx, customer_id, None, &Entry::Opened { balance }).await?;
    Ok(Reply::created(format!("/accounts/{customer_id}"), &AccountView::from(&account)))
}
