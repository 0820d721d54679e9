//! The requests of customers.

use billing::{CancellationRequested, SubscriptionRequested};
use mesh::prelude::*;
use uuid::Uuid;

use crate::subscription::Plan;

/// Starts a subscription, which then waits for a card.
pub(crate) struct Subscribe;

impl Operation for Subscribe {
    const NAME: &'static str = "subscribe";
    const PUBLISHES: Publishes = publishes![SubscriptionRequested];
    const ONLY_PUBLISHES: bool = true;
    type Path = ();
    type Body = Plan;

    async fn execute(&self, tx: &mut Tx, _path: (), plan: Plan) -> Result<Reply, Problem> {
        let Plan { email, cents, period_seconds } = plan;
        if !email.contains('@') || email.len() > 254 {
            return Err(Problem::bad_request("`email` is not a mail address"));
        }
        let request =
            SubscriptionRequested { subscription_id: tx.derive_id("subscription"), email, cents, period_seconds };
        tx.publish(&request)?;
        Ok(Reply::accepted(&request))
    }
}

/// Stops the renewals. Open invoices stay due.
pub(crate) struct Cancel;

impl Operation for Cancel {
    const NAME: &'static str = "cancel";
    const PUBLISHES: Publishes = publishes![CancellationRequested];
    const ONLY_PUBLISHES: bool = true;
    type Path = Uuid;
    type Body = NoBody;

    async fn execute(&self, tx: &mut Tx, subscription_id: Uuid, _body: NoBody) -> Result<Reply, Problem> {
        tx.publish(&CancellationRequested { subscription_id })?;
        Ok(Reply::no_content())
    }
}
