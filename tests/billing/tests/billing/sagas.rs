//! The rules of billing.

use std::time::Duration;

use billing::*;
use mesh::prelude::*;
use mesh::testing::{SagaTest, TestBed};
use uuid::Uuid;

use crate::invoice::Invoice;
use crate::subscription::Subscription;

const DAY: Duration = Duration::from_hours(24);
const ID: Uuid = Uuid::from_u128(1);
const CARD: CardVerified = CardVerified { subscription_id: ID };

fn monthly() -> SubscriptionRequested {
    let period_seconds = (30 * 86_400).try_into().unwrap();
    SubscriptionRequested { subscription_id: ID, email: "ada@example.org".into(), cents: 900, period_seconds }
}

#[test]
fn plan_and_card_activate_once_in_every_order() -> anyhow::Result<()> {
    SagaTest::<Subscription>::every_order(&[&monthly(), &CARD, &CARD], |test| {
        assert_eq!(test.published_names(), ["subscription_activated", "invoice_issued"]);
    })
}

#[test]
fn a_subscription_renews_a_thousand_times_until_it_is_cancelled() -> anyhow::Result<()> {
    let mut test = SagaTest::<Subscription>::new();
    test.deliver(&monthly())?;
    test.deliver(&CARD)?;
    test.advance(1_000 * 30 * DAY)?;
    test.deliver(&CancellationRequested { subscription_id: ID })?;
    test.advance(365 * DAY)?;
    assert_eq!((test.published::<RenewalDue>().len(), test.published::<InvoiceIssued>().len()), (1_000, 1_001));
    Ok(())
}

#[test]
fn a_transfer_cancels_dunning_and_a_second_payment_is_owed_back() -> anyhow::Result<()> {
    let mut test = SagaTest::<Invoice>::new();
    let invoice_id = Uuid::from_u128(2);
    test.deliver(&InvoiceIssued { invoice_id, subscription_id: ID, email: monthly().email, cents: 900 })?;
    test.deliver(&CardDeclined { invoice_id })?;
    test.deliver(&TransferReceived { invoice_id })?;
    test.advance(400 * DAY)?;
    test.deliver(&TransferReceived { invoice_id })?;
    assert_eq!(test.published_names(), ["charge_requested", "payment_overdue", "invoice_paid", "refund_owed"]);
    Ok(())
}

#[tokio::test]
async fn three_declines_end_the_subscription() -> anyhow::Result<()> {
    let service = Service::new("subscriptions", "test", sqlx::migrate::Migrator::DEFAULT);
    let (_database, bed) = TestBed::start(service.saga::<Subscription>().saga::<Invoice>()).await?;
    bed.deliver(&monthly()).await?;
    bed.deliver(&CARD).await?;
    for attempt in 0..3 {
        bed.advance(3 * DAY).await?;
        let invoice_id = bed.published::<ChargeRequested>().await?[attempt].1.invoice_id;
        bed.deliver(&CardDeclined { invoice_id }).await?;
    }
    bed.advance(365 * DAY).await?;
    assert_eq!(bed.published::<ChargeRequested>().await?.len(), 3);
    assert!(Subscription::load(bed.pool(), &ID.to_string()).await?.unwrap().has_ended());
    Ok(())
}
