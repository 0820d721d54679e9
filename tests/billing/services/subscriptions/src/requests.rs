//! The requests of customers.

use billing::{CancellationRequested, SubscriptionRequested};
use mesh::http::Path;
use mesh::prelude::*;
use uuid::Uuid;

use crate::subscription::Plan;

/// Starts a subscription, which then waits for a card.
#[operation("subscribe", publishes![SubscriptionRequested], only_publishes = true)]
pub(crate) async fn subscribe(tx: &mut Tx, plan: Plan) -> Result<Reply, Problem> {
    let Plan { email, cents, period_seconds } = plan;
    if !email.contains('@') || email.len() > 254 {
        return Err(Problem::bad_request("`email` is not a mail address"));
    }
    let request = SubscriptionRequested { subscription_id: tx.derive_id("subscription"), email, cents, period_seconds };
    tx.publish(&request)?;
    Ok(Reply::accepted(&request))
}

/// Stops the renewals. Open invoices stay due.
#[operation("cancel", publishes![CancellationRequested], only_publishes = true)]
pub(crate) async fn cancel(tx: &mut Tx, Path(subscription_id): Path<Uuid>) -> Result<Reply, Problem> {
    tx.publish(&CancellationRequested { subscription_id })?;
    Ok(Reply::no_content())
}
