//! An operator's act and a link between flows, as a release stored them in the stream and in the observer's database.

use std::fs;
use std::path::Path;

use acceptance::shop::snapshot;
use anyhow::{Context, Result, ensure};
use async_nats::jetstream;
use sagamesh_testkit::scratch;
use serde_json::{Value, json};
use sqlx::PgPool;

use super::projects::Example;
use super::tools::{self, FLOWS, MESHCTL, OBSERVER_DUMP, client, output};

/// The NATS store of the billing example, and the observer's files for it.
const REPAIRS: &str = "repairs.tar.gz";

/// Two subscriptions. The first starts the flow of the second, which an operator then cancels.
const STARTER: &str = "0198c0de-0000-7000-8000-000000000001";
const STARTED: &str = "0198c0de-0000-7000-8000-000000000002";

pub(super) async fn record(checkout: &Path, folder: &Path) -> Result<()> {
    let files = scratch::dir("repairs")?;
    let meshctl = checkout.join("target/debug/meshctl");
    let example = Example::start(checkout, "billing").await?;
    let service = example.serve("subscriptions").await?;
    service.until_row("select from mesh.history where incarnation = mesh.incarnation()").await?;
    publish_linked_flows(&service.pool).await?;
    service.until_row("select from mesh.saga_state having count(*) = 2").await?;
    let cancel = format!("flows publish CancellationRequested {STARTED} --who on-call --because INC-12 --yes");
    output(client(&meshctl, files.path(), &example.nats).args(cancel.split(' '))).await?;
    service.until_row("select from mesh.outbox_sent where event_type = 'subscriptions.subscription_ended.v1'").await?;
    drop(service);

    // The events keep their timestamps, so they must not expire.
    let jetstream = jetstream::new(example.nats.admin().await?);
    let mut stream = jetstream.get_stream("EVT").await?.cached_info().config.clone();
    stream.max_age = std::time::Duration::ZERO;
    jetstream.update_stream(stream).await?;

    tools::record_observer(&meshctl, files.path(), &example.nats, &example.postgres).await?;
    example.nats.term().await?;
    let mut tar = snapshot::pack(&folder.join(REPAIRS), files.path());
    tar.args([FLOWS, OBSERVER_DUMP, "-C"]).arg(example.nats.store_dir()).arg("jetstream");
    output(&mut tar.into()).await.map(drop)
}

/// Publishes through the release's SQL functions, as its libraries do for `start_flow`.
async fn publish_linked_flows(pool: &PgPool) -> Result<()> {
    let effects = [STARTER, STARTED].map(|key| {
        json!({
            "do": "publish",
            "type": "subscriptions.subscription_requested.v1",
            "key": key,
            "data": { "subscription_id": key, "email": "ada@example.org", "cents": 900, "period_seconds": 2_592_000 },
            "starts_flow": key == STARTED,
        })
    });
    let mut tx = pool.begin().await?;
    sqlx::query(r#"select mesh.claim_request('{"operation": "subscribe"}')"#).execute(&mut *tx).await?;
    sqlx::query("select mesh.apply($1)").bind(json!({ "effects": [effects] }).to_string()).execute(&mut *tx).await?;
    Ok(tx.commit().await?)
}

/// Today's `flows show` finds the act and the link in the stream, and today's observer in its database.
pub(super) async fn check(release: &Path) -> Result<()> {
    let archive = &release.join(REPAIRS);
    let folder = tools::unpack(archive).await?;
    let files = folder.path();
    let (nats, postgres) = tools::servers(archive).await?;
    let shown = output(client(MESHCTL.as_ref(), files, &nats).args(["flows", "show", STARTED, "--json"])).await?;
    let shown: Value = serde_json::from_str(&shown)?;
    let act = json!(["on-call", "published CancellationRequested", "INC-12"]);
    ensure!(json!(["who", "what", "because"].map(|field| &shown["acts"][0][field])) == act, "{shown}");
    ensure!(shown["started_by"][0]["flow_id"] == STARTER, "{shown}");

    let observed: Vec<Value> = serde_json::from_slice(&fs::read(files.join(FLOWS))?)?;
    let started = observed.iter().find(|flow| flow["key"] == STARTED).context("the started flow is not recorded")?;
    ensure!(started["acts"] == json!([act]) && started["started_by"] == json!([STARTER]), "{started}");
    tools::observer_keeps_its_flows(files, &nats, &postgres).await
}
