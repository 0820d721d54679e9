//! The two joins, in memory.

use std::time::Duration;

use marketplace::*;
use sagamesh::testing::SagaTest;
use uuid::Uuid;

use crate::order::Order;

const ORDER: Uuid = Uuid::from_u128(1);

fn share(seller: &str) -> Share {
    Share { seller: seller.to_owned(), cents: 100 }
}

fn placed(sellers: &[&str]) -> OrderPlaced {
    OrderPlaced { order_id: ORDER, shares: sellers.iter().copied().map(share).collect() }
}

#[test]
fn a_refusal_and_a_cancellation_withdraw_each_acceptance_once_in_every_order() -> anyhow::Result<()> {
    let [ada, bob] = ["ada", "bob"].map(|seller| PartAccepted::new(ORDER, share(seller)));
    let refused = PartRefused::new(ORDER, share("cy"));
    let cancel = CancellationRequested { order_id: ORDER };
    SagaTest::<Order>::every_order_after(
        &[&placed(&["ada", "bob", "cy"])],
        &[&ada, &bob, &bob, &refused, &cancel],
        |order| {
            let mut withdrawn =
                Vec::from_iter(order.published::<PartWithdrawn>().into_iter().map(|it| it.share.seller));
            withdrawn.sort();
            assert_eq!(withdrawn, ["ada", "bob"]);
            assert_eq!(order.published::<OrderCancelled>().len(), 1);
            assert_eq!(order.published::<PayoutRequested>(), []);
        },
    )
}

#[test]
fn the_deadline_undoes_both_joins_and_a_payout_that_follows_it() -> anyhow::Result<()> {
    let mut order = SagaTest::<Order>::new();
    order.deliver(&placed(&["ada", "bob"]))?;
    order.deliver(&PartAccepted::new(ORDER, share("ada")))?;
    order.deliver(&PartAccepted::new(ORDER, share("bob")))?;
    order.deliver(&PayoutSent::new(ORDER, share("bob")))?;
    order.advance(Duration::from_mins(15))?;
    order.deliver(&PayoutSent::new(ORDER, share("ada")))?;
    assert_eq!(
        order.published::<ReversalRequested>(),
        ["bob", "ada"].map(|seller| ReversalRequested::new(ORDER, share(seller)))
    );
    assert_eq!(
        order.published::<PartWithdrawn>(),
        ["ada", "bob"].map(|seller| PartWithdrawn::new(ORDER, share(seller)))
    );
    assert_eq!(order.published::<OrderCompleted>(), []);
    Ok(())
}

/// The largest order that the operation admits fits into an event, and its two joins into a state.
#[tokio::test]
async fn the_largest_order_fits() -> anyhow::Result<()> {
    let shares = (0..1_000).map(|number| Share { seller: format!("{number:024}"), cents: u32::MAX }).collect();
    let service = sagamesh::Service::new("checkout", "test", sqlx::migrate::Migrator::DEFAULT).saga::<Order>();
    let (_database, bed) = sagamesh::testing::TestBed::start(service).await?;
    bed.deliver(&OrderPlaced { order_id: ORDER, shares }).await?;
    bed.deliver(&OrderAccepted { order_id: ORDER }).await?;
    assert_eq!(bed.published::<PartOffered>().await?.len(), 1_000);
    assert_eq!(bed.published::<PayoutRequested>().await?.len(), 1_000);
    Ok(())
}
