//! The code of `docs/guides/calls-and-time.md`.

use std::time::Duration;

use sagamesh::prelude::*;

const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// A subscription begins another week.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "billing", key = subscription_id)]
struct RenewalDue {
    /// The subscription.
    subscription_id: uuid::Uuid,
}

#[subscriber("renew", publishes![RenewalDue].recurring())]
async fn renew(tx: &mut Tx, renewal: RenewalDue) -> Result<Handled, Failure> {
    tx.schedule(&renewal, WEEK).await?;
    Ok(Handled::Effect)
}

/// A business day has ended.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "billing", key = at, entry, end)]
struct DayClosed {
    /// When it ended, in UTC.
    #[schemars(pattern("^[0-9T:.Z-]{24}$"))]
    at: String,
}

fn billing(service: Service) -> Service {
    service
        .subscribe(Renew)
        .cron("close-day", "0 18 * * MON-FRI", "Europe/Berlin", |due| DayClosed { at: due.to_string() })
        .flow(sagamesh_contracts::Flow::new::<DayClosed>("day").ends_with::<DayClosed>())
}

#[tokio::test]
async fn four_weeks_have_four_renewals_and_twenty_business_days() -> anyhow::Result<()> {
    let (_database, bed) = sagamesh::testing::TestBed::start(service()).await?;
    bed.set_time("2027-01-04T09:00:00.000Z".parse()?);
    bed.deliver(&RenewalDue { subscription_id: uuid::Uuid::from_u128(1) }).await?;
    bed.advance(WEEK * 4).await?;
    assert_eq!(bed.published::<RenewalDue>().await?.len(), 4);
    assert_eq!(bed.published::<DayClosed>().await?.len(), 20);
    Ok(())
}

fn service() -> Service {
    with_timer(billing(Service::new("billing", "test", sqlx::migrate::Migrator::DEFAULT)))
}

struct ExpireHolds;

impl Timer for ExpireHolds {
    const NAME: &'static str = "expire-holds";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let expire = sqlx::query(
            "delete from hold where id = (select id from hold where expires_at < now() limit 1 for update skip locked)",
        );
        let expired = expire.execute(&mut *tx).await?.rows_affected();
        Ok(if expired == 0 { Progress::Idle } else { Progress::More })
    }
}

fn with_timer(service: Service) -> Service {
    service.every(Duration::from_secs(5), ExpireHolds)
}
