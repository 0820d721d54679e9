//! A saga that a release has begun goes on in today's build. `tests/e2e/upgrade/projects.rs` records its database.

use std::path::Path;
use std::process::Command;

use billing::*;
use mesh::prelude::*;
use mesh::testing::{self, TestBed};
use sagamesh_testkit::{Postgres, PostgresOptions};
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool};

use crate::subscription::Subscription;

const SERVICE: &str = "subscriptions";

#[tokio::test]
async fn a_subscription_that_a_release_stored_is_activated_with_its_plan() -> anyhow::Result<()> {
    let releases = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../released-data"))?;
    let archives: Vec<_> =
        releases.flatten().map(|it| it.path().join("sagas.tar.gz")).filter(|it| it.exists()).collect();
    assert!(!archives.is_empty(), "no release is recorded");
    for archive in archives {
        let dump = String::from_utf8(Command::new("tar").arg("-xzOf").arg(&archive).output()?.stdout)?;
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await?;
        postgres.create_role_database(SERVICE, SERVICE).await?;
        let url = postgres.url_for(SERVICE, SERVICE);
        sqlx::raw_sql(AssertSqlSafe(dump)).execute(&mut PgConnection::connect(&url).await?).await?;
        let service = Service::new(SERVICE, "test", sqlx::migrate::Migrator::DEFAULT).saga::<Subscription>();
        testing::migrate(&service, &url).await?;

        let bed = TestBed::new(service, PgPool::connect(&url).await?);
        let key: String = sqlx::query_scalar("select key from mesh.saga_state").fetch_one(bed.pool()).await?;
        let subscription_id = key.parse()?;
        bed.deliver(&CardVerified { subscription_id }).await?;
        bed.advance(std::time::Duration::ZERO).await?;
        let invoices = bed.published::<InvoiceIssued>().await?;
        let invoices: Vec<_> = invoices.iter().map(|(_, it)| (it.subscription_id, &*it.email, it.cents)).collect();
        assert_eq!(invoices, [(subscription_id, "ada@example.org", 900)], "{}", archive.display());
    }
    Ok(())
}
