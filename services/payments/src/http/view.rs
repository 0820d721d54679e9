//! The HTTP representation of accounts and entries. Amounts are integers in minor units of the account's one currency.

use envelope::Timestamp;
use events::Currency;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa::openapi::{ObjectBuilder, Type};
use uuid::Uuid;

use crate::domain::{Account, Entry};
use crate::ledger::Recorded;

/// A customer's account.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Account)]
pub(super) struct AccountView {
    customer_id: Uuid,
    /// ISO 4217 code.
    #[schema(value_type = String, pattern = "^[A-Z]{3}$")]
    currency: Currency,
    /// The amount that can be spent, in minor units.
    #[schema(minimum = 0, maximum = 9_007_199_254_740_991_i64)]
    balance: i64,
    /// The number of ledger entries.
    #[schema(minimum = 1)]
    version: i64,
}

impl From<&Account> for AccountView {
    fn from(account: &Account) -> Self {
        let Account { customer_id, balance, version, .. } = *account;
        Self { customer_id, currency: balance.currency, balance: balance.minor, version }
    }
}

/// One entry of an account's ledger.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Entry)]
pub(super) struct EntryView {
    /// The position in the ledger, from 1 without gaps.
    #[schema(minimum = 1)]
    pub(super) version: i64,
    #[schema(schema_with = kinds)]
    kind: &'static str,
    /// The change of the balance, in minor units. All entries add up to the balance.
    #[schema(minimum = -9_007_199_254_740_991_i64, maximum = 9_007_199_254_740_991_i64)]
    amount: i64,
    /// ISO 4217 code.
    #[schema(value_type = String, pattern = "^[A-Z]{3}$")]
    currency: Currency,
    #[schema(required)]
    order_id: Option<Uuid>,
    #[schema(required)]
    payment_id: Option<Uuid>,
    #[schema(required)]
    refund_id: Option<Uuid>,
    /// RFC 3339 in UTC, with milliseconds.
    #[schema(value_type = String, format = DateTime)]
    recorded_at: Timestamp,
}

fn kinds() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["opened", "deposited", "charged", "refunded"]))
}

impl From<&Recorded> for EntryView {
    fn from(recorded: &Recorded) -> Self {
        let Recorded { version, entry, recorded_at } = *recorded;
        let (money, order_id, payment_id, refund_id) = match entry {
            Entry::Opened { balance } => (balance, None, None, None),
            Entry::Deposited { amount } => (amount, None, None, None),
            Entry::Charged { order_id, payment_id, amount } => (amount, Some(order_id), Some(payment_id), None),
            Entry::Refunded { order_id, payment_id, refund_id, amount } => {
                (amount, Some(order_id), Some(payment_id), Some(refund_id))
            }
        };
        Self {
            version,
            kind: entry.kind(),
            amount: entry.change(),
            currency: money.currency,
            order_id,
            payment_id,
            refund_id,
            recorded_at,
        }
    }
}
