//! Today's build continues a join that a release has begun, and reads its `explore.json`.
//!
//! `tests/e2e/upgrade/projects.rs` records both.

use std::path::{Path, PathBuf};
use std::process::Command;

use marketplace::*;
use sagamesh::prelude::*;
use sagamesh::testing::{self, TestBed};
use sagamesh_testkit::{Postgres, PostgresOptions};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool};

use crate::explore::project_of;
use crate::order::Order;

const SERVICE: &str = "checkout";

/// The archive of this name, of each release that has one.
fn archives(name: &str) -> Vec<PathBuf> {
    let releases = std::fs::read_dir(rig::checkout("tests/released-data")).unwrap();
    let archives = Vec::from_iter(releases.map(|it| it.unwrap().path().join(name)).filter(|it| it.exists()));
    assert!(!archives.is_empty(), "no release has a {name}");
    archives
}

fn read(archive: &Path, file: &str) -> String {
    let unpacked = Command::new("tar").arg("-xzOf").arg(archive).arg(file).output().unwrap();
    assert!(unpacked.status.success(), "{} has no {file}", archive.display());
    String::from_utf8(unpacked.stdout).unwrap()
}

/// Ada has accepted her share, and Bob has not answered.
#[tokio::test]
async fn a_join_that_a_release_left_half_finished_completes_with_its_last_part() -> anyhow::Result<()> {
    let [ada, bob] = [("ada", 1200), ("bob", 800)].map(|(seller, cents)| Share { seller: seller.to_owned(), cents });
    for archive in archives("joins.tar.gz") {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await?;
        postgres.create_role_database(SERVICE, SERVICE).await?;
        let url = postgres.url_for(SERVICE, SERVICE);
        let dump = read(&archive, "checkout.sql");
        sqlx::raw_sql(AssertSqlSafe(dump)).execute(&mut PgConnection::connect(&url).await?).await?;
        let service = Service::new(SERVICE, "test", sqlx::migrate::Migrator::DEFAULT).saga::<Order>();
        testing::migrate(&service, &url).await?;

        let bed = TestBed::new(service, PgPool::connect(&url).await?);
        let key: String = sqlx::query_scalar("select key from mesh.saga_state").fetch_one(bed.pool()).await?;
        let order_id = key.parse()?;
        bed.deliver(&PartAccepted::new(order_id, bob.clone())).await?;
        let accepted = Vec::from_iter(bed.published::<OrderAccepted>().await?.into_iter().map(|(_, it)| it.order_id));
        assert_eq!(accepted, [order_id], "{}", archive.display());

        // The second join gets its parts from the first.
        bed.deliver(&OrderAccepted { order_id }).await?;
        let payouts = Vec::from_iter(bed.published::<PayoutRequested>().await?.into_iter().map(|(_, it)| it.share));
        assert_eq!(payouts, [ada.clone(), bob.clone()], "{}", archive.display());
    }
    Ok(())
}

#[tokio::test]
async fn the_settings_of_a_release_lead_explore_to_the_same_endings() {
    for archive in archives("exploration.tar.gz") {
        let project = project_of(&[("payouts", env!("CARGO_BIN_EXE_payouts"))], "");
        let mut settings: Value = read(&archive, "explore.json").parse().unwrap();
        // One service runs, and the oldest settings do not waive the checks that need the others.
        if settings.get("waive").is_none() {
            settings["thorough"] = false.into();
        }
        project.write("explore.json", &settings.to_string());
        project.write("capture.jsonl", &read(&archive, "capture.jsonl"));
        let reports =
            [project.expect(0, "explore capture.jsonl --strict --json").await.out, read(&archive, "report.json")];
        let [today, released] = reports.map(|report| serde_json::from_str::<Value>(&report).unwrap());
        assert_eq!(today["flows"][0]["endings"], released["flows"][0]["endings"], "{}", archive.display());
        // The capture has no decline.
        let unreached = today["events_not_reached"].as_array().unwrap();
        assert!(!unreached.contains(&json!("payouts.payout_declined")), "{today}");
    }
}
