//! The outside calls.

use std::time::Duration;

use anyhow::anyhow;
use marketplace::{PayoutDeclined, PayoutRequested, PayoutReversed, PayoutSent, ReversalRequested};
use sagamesh::prelude::*;

use crate::bank::Bank;

/// Retries for about an hour.
const PATIENT: Policy = Policy { attempts_max: 70, timeout: Duration::from_secs(5), ..Policy::DEFAULT };

#[call("pay-seller", publishes![PayoutSent, PayoutDeclined], record = note_payout, policy = PATIENT)]
pub(crate) async fn pay_seller(bank: &Bank, call: Call, event: &PayoutRequested) -> Result<bool, Failure> {
    Ok(bank.book("payouts", call.key, &event.share).await?)
}

async fn note_payout(tx: &mut Tx, event: PayoutRequested, is_paid: bool) -> Result<Handled, Failure> {
    if is_paid {
        tx.publish(&PayoutSent::new(event.order_id, event.share))?;
    } else {
        tx.publish(&PayoutDeclined::new(event.order_id, event.share))?;
    }
    Ok(Handled::Effect)
}

/// Nothing can compensate a compensation, so a declined reversal is a dead letter for a person to resolve.
#[call("reverse-payout", publishes![PayoutReversed], record = note_reversal, policy = PATIENT)]
pub(crate) async fn reverse_payout(bank: &Bank, call: Call, event: &ReversalRequested) -> Result<(), Failure> {
    if bank.book("reversals", call.key, &event.share).await? {
        return Ok(());
    }
    Err(Failure::Reject(anyhow!("the bank declined to debit {}", event.share.seller)))
}

async fn note_reversal(tx: &mut Tx, event: ReversalRequested, (): ()) -> Result<Handled, Failure> {
    tx.publish(&PayoutReversed::new(event.order_id, event.share))?;
    Ok(Handled::Compensated("reversal"))
}
