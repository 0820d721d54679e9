//! Today's services open the databases and the NATS store that a release left behind in the middle of its work.
//!
//! Each folder of `tests/released-data` was written by the programs of one release, through [`record`]:
//! `cargo xtask released data COMMIT`.

mod projects;
mod repairs;
mod teams;
mod tools;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use acceptance::checker::{self, Expected, Mail, Record};
use acceptance::shop::{Bed, End, Flow, Forged, Request, Service, Shop, ShopBuilder, Workload, order_request};
use anyhow::{Context, Result, ensure};
use async_nats::jetstream;
use async_nats::jetstream::consumer::PullConsumer;
use futures_util::{StreamExt, TryStreamExt, stream};
use meshctl::outcome::Outcome;
use sagamesh_testkit::wait;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::mail_letters::meshctl;
use crate::{ACK_WAIT, run, shop};

/// Names the built checkout of a release, whose folder is then written before all are checked.
const RECORD: &str = "RECORD_RELEASE";
const STORES: &str = "stores.tar.gz";
const CLIENTS: &str = "clients.json";
/// The first release, from before installed declarations, the observer, captures and `mesh.toml`.
const WITHOUT_TOOLS: &str = "b4f7d95";
/// The releases from before sagas, the sidecar and recorded requests.
const WITHOUT_PROJECTS: [&str; 2] = [WITHOUT_TOOLS, "251450b"];
/// The releases from before an operator's acts and links between flows.
const WITHOUT_REPAIRS: [&str; 4] = [WITHOUT_TOOLS, "251450b", "dde6a15", "2204bfe"];
/// The releases from before pulled contracts and `handlers.lock.json`.
const WITHOUT_TEAMS: [&str; 5] = [WITHOUT_TOOLS, "251450b", "dde6a15", "2204bfe", "48d61dc"];

/// The state of the clients and the mail server when the release stopped.
#[derive(Serialize, Deserialize)]
struct Clients {
    record: Record,
    /// The orders that had ended, as the release showed them.
    finished: BTreeMap<Uuid, Value>,
    /// The other orders, and how each has to end.
    unfinished: BTreeMap<Uuid, String>,
    /// The order that waits for its dead letter in payments.
    dead_lettered: Uuid,
    /// The customer and the SKU of [`keyed_order`], and the reply to it.
    keyed: (Uuid, String, String),
    mails: Vec<Mail>,
    /// How many mails were dead letters.
    refused_mails: usize,
    /// Customers, SKUs and idempotency keys were numbered up to here.
    last_number: u64,
}

#[test]
fn what_a_release_stored_opens_whole_and_its_unfinished_work_is_done_once() -> Result<()> {
    run(async {
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("released-data");
        if let Some(checkout) = std::env::var_os(RECORD).map(PathBuf::from) {
            record(&checkout, &releases.join(checkout.file_name().context(RECORD)?)).await?;
        }
        let releases = fs::read_dir(releases)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
        ensure!(!releases.is_empty(), "no release is recorded");
        let checks = releases.iter().map(|release| async move {
            let tools = async { if release.ends_with(WITHOUT_TOOLS) { Ok(()) } else { tools::check(release).await } };
            let sidecars =
                async { if has_projects(release) { projects::check_sidecars(release).await } else { Ok(()) } };
            let has_repairs = !WITHOUT_REPAIRS.iter().any(|commit| release.ends_with(commit));
            let repairs = async { if has_repairs { repairs::check(release).await } else { Ok(()) } };
            let has_teams = !WITHOUT_TEAMS.iter().any(|commit| release.ends_with(commit));
            let teams = async { if has_teams { teams::check(release).await } else { Ok(()) } };
            tokio::try_join!(upgrade(release), tools, sidecars, repairs, teams)
                .with_context(|| format!("the upgrade from {}", release.display()))
        });
        // Each check runs about ten programs, so all of them at once would starve each other on two cores.
        stream::iter(checks).buffer_unordered(2).map_ok(drop).try_collect().await
    })
}

fn has_projects(release: &Path) -> bool {
    !WITHOUT_PROJECTS.iter().any(|commit| release.ends_with(commit))
}

/// Today's capture of an order holds the request that the release has recorded for it.
async fn ensure_request_is_captured(shop: &Shop, reply: &str) -> Result<()> {
    let reply = serde_json::from_str::<Value>(reply)?;
    let folder = sagamesh_testkit::scratch::dir("capture")?;
    let order_id = reply["order_id"].as_str().context("an order")?;
    let file = folder.path().join("order.jsonl");
    meshctl(shop, &["capture", order_id, "--output", &file.to_string_lossy()]).await?;
    let capture = fs::read_to_string(file)?;
    let is_request = |line: &str| line.contains("mesh.requests") && line.contains("/orders") && line.contains("1250");
    ensure!(capture.lines().any(is_request), "{capture}");
    Ok(())
}

/// The shop before and after the upgrade. The recorded data keeps its timestamps, so it must not expire.
fn configured(shop: ShopBuilder) -> ShopBuilder {
    shop.mailing(1).long_lived().ack_wait(ACK_WAIT)
}

fn keyed_order(customer: Uuid, sku: &str) -> Request {
    order_request(customer, "EUR", &[(sku, 2, 1_250)]).key("before-the-upgrade")
}

async fn upgrade(release: &Path) -> Result<()> {
    let before: Clients = serde_json::from_slice(&fs::read(release.join(CLIENTS))?)?;
    let name = format!("upgrade-{}", release.file_name().context("a release")?.display());
    let shop = configured(shop(&name)).restored_from(release.join(STORES)).start().await?;
    *shop.record() = before.record;
    while shop.next_number() < before.last_number {}
    let stored = shop.stream().await?;

    for (order_id, shown) in &before.finished {
        let now = shop.order(*order_id).await?;
        let is_same = |(field, value): (&String, &Value)| now.get(field) == Some(value);
        ensure!(shown.as_object().context("an order")?.iter().all(is_same), "{shown} has become {now}");
    }
    let (customer, sku, reply) = &before.keyed;
    let repeated = shop.settle(&keyed_order(*customer, sku)).await?;
    ensure!(repeated.header("idempotency-replayed") == Some("true"), "the key is not known: {}", repeated.text);
    ensure!((repeated.status, &repeated.text) == (201, reply), "{reply} has become {}", repeated.text);
    if has_projects(release) {
        ensure_request_is_captured(&shop, reply).await?;
    }

    let dead_letters = shop.dead_letters(Service::Payments, &json!({})).await?;
    ensure!(dead_letters.len() == 1, "{dead_letters:?}");
    ensure!(shop.mail_letters().await?.len() == before.refused_mails);
    ensure!(shop.order(before.dead_lettered).await?["status"] == "pending");
    for service in ["payments", "notifications"] {
        let redrive = ["dead", "redrive", "--service", service, "--yes", "--because", "upgraded"];
        ensure!(meshctl(&shop, &redrive).await? == Outcome::Yes, "a dead letter of {service} failed again");
    }
    shop.quiet().await?;
    for (order_id, end) in &before.unfinished {
        let order = shop.order(*order_id).await?;
        let ended = order["cancel_reason"].as_str().map_or("confirmed".to_owned(), |why| format!("cancelled: {why}"));
        ensure!(ended == *end, "{order} should end {end}");
    }

    // The inbox rows and bucket entries of the release still recognise its events.
    for event in &stored {
        shop.store(&Forged::again(event), &shop.next_key()).await?;
    }
    shop.end(&Workload::prepare(&shop).await?.place_each(&shop).await?).await?;

    // Money, stock, events and mails add up over both builds together.
    let mut evidence = shop.evidence().await?;
    evidence.mails.get_or_insert_default().extend(before.mails);
    let report = checker::check(&evidence, &shop.record(), &Expected::default());
    ensure!(report.is_clean(), "{report}");
    ensure!(shop.mail_letters().await?.is_empty());
    shop.forget_logs();
    Ok(())
}

/// Runs the programs of a release, leaves work unfinished in every place that holds some, and saves it all.
async fn record(checkout: &Path, folder: &Path) -> Result<()> {
    let program = checkout.join("target/debug/shop-under-test").display().to_string().leak();
    let builder = Shop::builder(Bed { program, directory: env!("CARGO_TARGET_TMPDIR") }, "release");
    let shop = configured(builder).declared_in(checkout.join("nats")).start().await?;
    let workload = Workload::prepare(&shop).await?;
    let servers = shop.servers();

    let customer = shop.customer("EUR", 10_000).await?;
    let sku = shop.stocked(10).await?;
    let reply = shop.settle(&keyed_order(customer, &sku)).await?;
    let confirmed = shop.accepted(&reply)?;
    shop.ends(confirmed, End::Confirmed).await?;
    let refunded = workload.place(&shop, Flow::OutOfStock).await?;
    shop.ends(refunded.order_id, refunded.end).await?;
    shop.quiet().await?;
    let recorder = tools::Recorder::new(checkout)?;
    recorder.install_and_capture(&shop, &[confirmed, refunded.order_id]).await?;
    shop.end(&workload.place_each(&shop).await?).await?;
    shop.quiet().await?;

    // Dead letters in a bucket.
    shop.mails()?.refuse(Some("550 no such mailbox"))?;
    shop.end(&workload.place_each(&shop).await?).await?;
    shop.quiet().await?;
    shop.mails()?.refuse(None)?;
    let refused_mails = shop.mail_letters().await?.len();
    ensure!(refused_mails > 0, "no mail was refused");
    let mut finished = BTreeMap::new();
    let placed = shop.record().orders.clone();
    for order_id in placed.into_keys() {
        finished.insert(order_id, shop.order(order_id).await?);
    }

    // A dead letter in a database, whose cause is gone.
    servers
        .execute(Service::Payments, "alter table payment add constraint fault check (false) not valid".into())
        .await?;
    let dead_lettered = workload.place(&shop, Flow::Confirmed).await?;
    let exhausted = "select 1 - count(*) from mesh.dead_letter where reason not in ('retrying', 'behind')";
    servers.until_none(Service::Payments, "retries", exhausted, Duration::from_secs(300)).await?;
    servers.execute(Service::Payments, "alter table payment drop constraint fault".into()).await?;

    // Messages without an acknowledgement: one whose effect is committed, and others that no handler has seen.
    let payments = shop.replica(Service::Payments);
    payments.restart_with([("MESH_FAILPOINT", "consume.after_commit_before_ack=1:stop".to_owned())]).await?;
    let mut unfinished = vec![dead_lettered, workload.place(&shop, Flow::Confirmed).await?];
    payments.stopped().await?;
    unfinished.extend(workload.place_each(&shop).await?);
    servers
        .until_none(Service::Orders, "unsent events", "select count(*) from mesh.outbox", Duration::from_secs(60))
        .await?;
    shop.mailed().await?;
    let stream = jetstream::new(shop.nats().admin().await?).get_stream("EVT").await?;
    // The stopped process may have no request open any more, so the test takes a message in its place.
    let durable: PullConsumer = stream.get_consumer("payments").await.map_err(|error| anyhow::anyhow!(error))?;
    durable.fetch().max_messages(1).messages().await?.next().await;
    let unacknowledged = || async {
        let pending = stream.consumer_info("payments").await.map_err(|error| error.to_string())?.num_ack_pending;
        if pending > 1 { Ok(()) } else { Err(format!("there are {pending}")) }
    };
    wait::until("unacknowledged messages", Duration::from_secs(60), unacknowledged).await?;

    // Events that are still in the outbox.
    shop.nats().term().await?;
    unfinished.extend(workload.place_each(&shop).await?);
    ensure!(servers.unsent(Service::Orders).await?.len() >= Flow::ALL.len());

    fs::create_dir_all(folder)?;
    shop.save(&folder.join(STORES)).await?;
    let clients = Clients {
        record: shop.record().clone(),
        finished,
        unfinished: unfinished.iter().map(|order| (order.order_id, order.end.to_string())).collect(),
        dead_lettered: dead_lettered.order_id,
        keyed: (customer, sku, reply.text),
        mails: shop.mails()?.taken()?,
        refused_mails,
        last_number: shop.next_number(),
    };
    shop.forget_logs();
    fs::write(folder.join(CLIENTS), serde_json::to_string_pretty(&clients)? + "\n")?;
    recorder.save(folder).await?;
    repairs::record(checkout, folder).await?;
    teams::record(checkout, folder).await?;
    projects::record(checkout, folder).await
}
