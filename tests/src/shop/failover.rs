//! Simulates a PostgreSQL failover to an asynchronous replica that lags behind.

use std::time::Duration;

use anyhow::Result;

use super::{Service, Shop};

/// Waits until what is in the outbox now has been published.
const UNTIL_PUBLISHED: &str = "do $$ declare last bigint := (select max(seq) from mesh.outbox);
    begin while exists (select from mesh.outbox where seq <= last) loop perform pg_sleep(0.005); end loop; end $$";

impl Shop {
    /// Fails over to a replica that lacks all that was committed during `lag`.
    ///
    /// A request whose events never reached the stream is lost for good, and no check could distinguish that from a bug in the
    /// mesh. So the responses to such requests are dropped, and clients retry them afterwards with the same idempotency keys.
    /// This applies to deposits and restocks during the whole lag, and to the last orders.
    ///
    /// # Errors
    /// When a server operation fails.
    pub async fn fail_over(&self, service: Service, lag: impl Future<Output = ()>) -> Result<()> {
        let postgres = self.servers.postgres(service)?;
        let replica = postgres.replica().await?;
        self.lose_answers(&[Service::Payments, Service::Inventory]);
        postgres.leave_behind(&replica).await?;
        lag.await;
        self.lose_answers(&Service::ALL);
        let published = self.servers.execute(Service::Orders, UNTIL_PUBLISHED.to_owned());
        tokio::time::timeout(Duration::from_secs(60), published).await??;
        postgres.fail_over(replica).await?;
        self.lose_answers(&[]);
        Ok(())
    }

    /// The number of events and deliveries that a service's last recovery found missing from its database.
    ///
    /// # Errors
    /// When the query fails.
    pub async fn lost_by(&self, service: Service) -> Result<i64> {
        self.servers.count(service, "select lost_events + lost_deliveries from mesh.history").await
    }
}
