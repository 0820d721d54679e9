//! The only code path that moves money for an order: lock, decide, append the ledger entry, record the payment and publish the
//! event.

use anyhow::Context;
use events::{DeclineReason, PaymentDeclined, PaymentProcessed, RefundIssued, RefundReason};
use sagamesh::{Failure, Handled, Tx};
use uuid::Uuid;

use crate::domain::{Bill, Charge, Decision, Input, on};
use crate::{ledger, store};

/// Applies a consumed event to an order's payment, as decided by [`on`].
pub(crate) async fn apply(tx: &mut Tx, order_id: Uuid, input: Input) -> Result<Handled, Failure> {
    let payment = store::lock(&mut *tx, order_id).await?;
    match on(payment.as_ref(), input) {
        Decision::Charge(bill) => charge_or_decline(tx, order_id, bill).await,
        Decision::Decline(bill, reason) => {
            store::decline_blocked(&mut *tx, order_id).await?;
            publish_declined(tx, order_id, bill, reason)
        }
        Decision::Refund(charge, reason) => refund(tx, order_id, charge, reason).await,
        Decision::Block => {
            store::insert_blocked(&mut *tx, order_id).await?;
            Ok(Handled::Effect)
        }
        Decision::Keep(kept) => Ok(Handled::NoEffect(kept.as_str())),
    }
}

async fn charge_or_decline(tx: &mut Tx, order_id: Uuid, bill: Bill) -> Result<Handled, Failure> {
    let account = ledger::load_for_update(tx, bill.customer_id).await?;
    let seen = Some(store::AccountSeen { balance: account.map(|account| account.balance) });
    let charge = Charge { payment_id: tx.derive_id("payment"), bill };
    let asked = account.as_ref().ok_or(DeclineReason::UnknownAccount);
    match asked.and_then(|account| account.charge(order_id, &charge)) {
        Ok(entry) => {
            ledger::append(tx, bill.customer_id, account, &entry).await?;
            store::insert_decided(&mut *tx, order_id, Some(&charge), seen).await?;
            let Charge { payment_id, bill: Bill { customer_id, amount } } = charge;
            tx.publish(&PaymentProcessed { order_id, payment_id, customer_id, amount })?;
            Ok(Handled::Effect)
        }
        Err(reason) => {
            store::insert_decided(&mut *tx, order_id, None, seen).await?;
            publish_declined(tx, order_id, bill, reason)
        }
    }
}

fn publish_declined(tx: &mut Tx, order_id: Uuid, bill: Bill, reason: DeclineReason) -> Result<Handled, Failure> {
    let Bill { customer_id, amount } = bill;
    tx.publish(&PaymentDeclined { order_id, customer_id, amount, reason })?;
    Ok(Handled::Effect)
}

async fn refund(tx: &mut Tx, order_id: Uuid, charge: Charge, reason: RefundReason) -> Result<Handled, Failure> {
    let Charge { payment_id, bill: Bill { customer_id, amount } } = charge;
    let refund_id = tx.derive_id("refund");
    let account = ledger::load_for_update(tx, customer_id).await?;
    let account = account.with_context(|| format!("{customer_id} was charged and has no account"))?;
    ledger::append(tx, customer_id, Some(account), &charge.refund(order_id, refund_id)).await?;
    store::refund(&mut *tx, order_id, payment_id, refund_id).await?;
    tx.publish(&RefundIssued { order_id, payment_id, refund_id, amount, reason })?;
    Ok(Handled::Compensated("refund"))
}
