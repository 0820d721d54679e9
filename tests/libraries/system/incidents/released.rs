//! Rows that a release has recorded as found, in its database and in its capture.
//!
//! `cargo xtask released data COMMIT` saves both in `tests/released-data`, through [`record`].

use std::path::{Path, PathBuf};

use acceptance::shop::snapshot;
use async_nats::jetstream::stream::Config;
use rig::Project;
use serde_json::Value;

use super::rows::SHOP;
use super::{Incident, Language, PSYCOPG, Probe, assert_reports, execute};
use crate::released::recorded;
use crate::suite::language::succeeds;

const PROGRAM: &str = "tests/probe/oversell.py";
const SCHEMA: &str = "library/tests/probe/incidents.sql";
const DUMP: &str = "probe.sql";
const CAPTURE: &str = "released.jsonl";

#[tokio::test]
async fn rows_that_a_release_recorded_as_found_are_captured_and_replayed() {
    for archive in recorded("found-rows.tar.gz", record).await {
        let (mut project, folder) = Language::Python.library().await;
        succeeds(&project, &project.root, &format!("tar -xzf '{}' --exclude=jetstream", archive.display())).await;
        // The records keep their timestamps, so they must not expire.
        project.variables.push(("MESH_OUTBOX_SENT_RETENTION_DAYS", "3650".into()));
        let probe = prepare((project, folder)).await;
        execute(&probe.pool, "drop owned by current_user").await;
        snapshot::load(&probe.postgres, "probe", probe.project.read(DUMP)).await.unwrap();
        snapshot::restore_store(&probe.nats, &archive).await.unwrap();
        probe.project.expect(0, "sidecar probe migrate").await;

        let incident = start(probe).await;
        incident.capture("first second").await;
        // With the 50 mugs that are in stock by now, the second order would not be sold out.
        for file in [CAPTURE, "flow.jsonl"] {
            let report = incident.probe.project.expect(0, &format!("replay {file}")).await.out;
            for order in ["first", "second"] {
                assert_reports(&report, order, &[": the same"]);
            }
        }
    }
}

async fn prepare(library: (Project, PathBuf)) -> Probe {
    Probe::prepare(library, PSYCOPG, &["python3", PROGRAM], &[]).await
}

async fn start(probe: Probe) -> Incident {
    Incident { replica: probe.start().await, probe, source: format!("library/{PROGRAM}") }
}

/// Sells the last mug with the release's library and sidecar, refuses a second order, and then restocks.
async fn record(release: &Path, archive: &Path) {
    let (mut project, folder) = Language::Python.library().await;
    let copy = format!("rm -r library && cp -R '{}/libraries/python' library", release.display());
    succeeds(&project, &project.root, &copy).await;
    project.meshctl = release.join("target/debug/meshctl");
    project.write(SCHEMA, SHOP);
    let probe = prepare((project, folder)).await;
    let jetstream = async_nats::jetstream::new(probe.nats.admin().await.unwrap());
    let config = jetstream.get_stream("EVT").await.unwrap().cached_info().config.clone();
    jetstream.update_stream(Config { max_age: std::time::Duration::ZERO, ..config }).await.unwrap();

    let incident = start(probe).await;
    incident.execute("insert into stock values ('mug', 1); insert into till values ('mug', 0)").await;
    for (order, events) in [("first", "placed reserved charged"), ("second", "placed sold_out")] {
        incident.post(&format!("/orders/{order}/mug"), Value::Null).await;
        incident.until_published(order, events).await;
    }
    incident.execute("update stock set items = 50").await;
    incident.capture("first second").await;

    let Incident { replica, probe, source } = incident;
    drop(replica);
    probe.nats.term().await.unwrap();
    probe.project.write(CAPTURE, &probe.project.read("flow.jsonl"));
    probe.project.write(DUMP, &snapshot::dump(&probe.postgres, "probe").unwrap());
    let mut tar = snapshot::pack(archive, &probe.project.root);
    tar.args([&source, SCHEMA, CAPTURE, DUMP, "-C"]).arg(probe.nats.store_dir()).arg("jetstream");
    assert!(tar.status().unwrap().success());
}
