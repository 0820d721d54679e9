//! Exports and imports the state that a replay needs: the customer's balance at the time of the charge.

use anyhow::ensure;
use events::{DeclineReason, Money, OrderCreated, PaymentDeclined, PaymentProcessed};
use sagamesh::{Replay, StoredEvent};
use serde::{Deserialize, Serialize};
use sqlx::PgConnection;
use uuid::Uuid;

use crate::domain::Entry;
use crate::{ledger, store};

/// Exports and imports a [`Balance`].
#[derive(Debug)]
pub struct Balances;

/// The state of payments in a capture.
#[derive(Debug, Serialize, Deserialize)]
pub struct Balance {
    customer_id: Uuid,
    /// None for a customer without an account.
    balance: Option<Money>,
}

impl Replay for Balances {
    type State = Balance;

    async fn export(&self, db: &mut PgConnection, flow: &[StoredEvent]) -> anyhow::Result<Option<Balance>> {
        let Some(OrderCreated { order_id, customer_id, .. }) = flow.iter().find_map(StoredEvent::decode) else {
            return Ok(None);
        };
        let balance = match store::account_seen(&mut *db, order_id).await? {
            Some(seen) => seen.balance,
            None => {
                ensure!(!flow.iter().any(is_decided_by_the_balance), "an earlier release did not record the balance");
                // No handler has read the balance for this order yet, so export the current one, which a redrive would read.
                ledger::load(db, customer_id).await?.map(|account| account.balance)
            }
        };
        Ok(Some(Balance { customer_id, balance }))
    }

    async fn import(&self, db: &mut PgConnection, Balance { customer_id, balance }: Balance) -> anyhow::Result<()> {
        let Some(balance) = balance else { return Ok(()) };
        let money = |minor: i64| {
            let mut amount = balance;
            amount.minor = minor;
            amount
        };
        let account = match ledger::load_for_update(db, customer_id).await? {
            Some(account) => account,
            None => ledger::append(db, customer_id, None, &Entry::Opened { balance: money(0) }).await?,
        };
        // The ledger is append-only, so one more entry makes up the difference.
        let entry = match balance.minor - account.balance.minor {
            0 => return Ok(()),
            more @ 1.. => Entry::Deposited { amount: money(more) },
            less => Entry::Charged { order_id: Uuid::nil(), payment_id: Uuid::nil(), amount: money(-less) },
        };
        ledger::append(db, customer_id, Some(account), &entry).await?;
        Ok(())
    }
}

fn is_decided_by_the_balance(event: &StoredEvent) -> bool {
    event.decode::<PaymentProcessed>().is_some()
        || event.decode::<PaymentDeclined>().is_some_and(|declined| declined.reason != DeclineReason::OrderCancelled)
}
