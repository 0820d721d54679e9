//! A service with subscriptions that renew, and purchases that end at once. `bench/aged-flows` declares it.

use std::time::Duration;

use anyhow::anyhow;
use envelope::Event;
use sagamesh::prelude::*;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(super) const NAME: &str = "bench";
const PERIOD: Duration = Duration::from_secs(7 * 86_400);

/// The body of every event.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Body {
    pub(super) id: Uuid,
    pub(super) cents: u32,
}

impl Body {
    pub(super) fn priced(id: Uuid) -> Self {
        Self { id, cents: 999 }
    }
}

macro_rules! event {
    ($event:ident, $name:literal) => {
        #[derive(Debug, Clone, Serialize, Deserialize)]
        pub(super) struct $event(pub(super) Body);

        impl Event for $event {
            const DOMAIN: &'static str = NAME;
            const NAME: &'static str = $name;
            const MAJOR: u16 = 1;
            const REVISION: u16 = 1;

            fn key(&self) -> String {
                self.0.id.to_string()
            }
        }
    };
}

event!(Subscribed, "subscribed");
event!(RenewalDue, "renewal_due");
event!(Ordered, "ordered");
event!(Paid, "paid");
event!(Packed, "packed");
event!(Shipped, "shipped");

struct Begin;

impl Subscriber for Begin {
    type Event = Subscribed;
    const NAME: &'static str = "begin";

    async fn handle(&self, tx: &mut Tx, received: Received<Subscribed>) -> Result<Handled, Failure> {
        schedule_renewal(tx, received.event.0).await
    }
}

struct Renew;

impl Subscriber for Renew {
    type Event = RenewalDue;
    const NAME: &'static str = "renew";

    async fn handle(&self, tx: &mut Tx, received: Received<RenewalDue>) -> Result<Handled, Failure> {
        schedule_renewal(tx, received.event.0).await
    }
}

async fn schedule_renewal(tx: &mut Tx, body: Body) -> Result<Handled, Failure> {
    if body.cents == 0 {
        return Err(Failure::Reject(anyhow!("the plan has no price")));
    }
    tx.schedule(&RenewalDue(body), PERIOD).await?;
    Ok(Handled::Effect)
}

pub(super) fn service() -> Service {
    Service::new(NAME, NAME, sqlx::migrate::Migrator::DEFAULT).subscribe(Begin).subscribe(Renew)
}
