//! `meshctl erase` leaves a value in no table of the runtime and in no message, and nothing brings it back.
//!
//! These tests do not end with the checker, which would miss the erased events.

use std::collections::BTreeSet;
use std::time::Duration;

use acceptance::shop::{End, Forged, Service, Shop, order_request};
use anyhow::{Result, ensure};
use async_nats::jetstream;
use futures_util::TryStreamExt;
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use uuid::Uuid;

use crate::{run, shop};

const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Ran {
    code: Option<i32>,
    pub(crate) json: Value,
    errors: String,
}

/// Runs `meshctl --json` as the shop's operator.
pub(crate) async fn meshctl(shop: &Shop, line: &str) -> Result<Ran> {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_meshctl-under-test"));
    command.args(line.split_whitespace()).arg("--json").env_clear().env("MESH_NATS_URL", shop.nats().url());
    let output = command.env("MESH_NATS_CREDS", shop.nats().creds_file("operator")?).output().await?;
    let json = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let errors = String::from_utf8(output.stderr)?;
    Ok(Ran { code: output.status.code(), json, errors })
}

async fn erase(shop: &Shop, code: i32, flags: &str) -> Result<Ran> {
    let ran = meshctl(shop, &format!("erase --skip mesh-observer --who kim {flags}")).await?;
    ensure!(ran.code == Some(code), "{flags}: {ran:?}");
    Ok(ran)
}

/// The tables of the schema `mesh`, and the streams, whose dump holds the value.
async fn holders(shop: &Shop, value: Uuid) -> Result<BTreeSet<String>> {
    let value = value.to_string();
    let mut holders = BTreeSet::new();
    for service in Service::ALL {
        let mut database = PgConnection::connect(&shop.servers().superuser_url(service)).await?;
        sqlx::raw_sql("set bytea_output = escape").execute(&mut database).await?;
        sqlx::raw_sql("analyze").execute(&mut database).await?;
        let sampled = "select exists (select from pg_stats s where schemaname = 'mesh' and s::text ilike $1)";
        if sqlx::query_scalar(sampled).bind(format!("%{value}%")).fetch_one(&mut database).await? {
            holders.insert("pg_stats".to_owned());
        }
        let tables = "select relname::text from pg_class
            where relnamespace = 'mesh'::regnamespace and relkind in ('r', 'p') and not relispartition";
        for table in sqlx::query_scalar::<_, String>(tables).fetch_all(&mut database).await? {
            let holds = format!("select exists (select from mesh.{table} t where t::text ilike '%{value}%')");
            if sqlx::query_scalar(AssertSqlSafe(holds)).fetch_one(&mut database).await? {
                holders.insert(table);
            }
        }
    }
    let jetstream = jetstream::new(shop.nats().admin().await?);
    for name in jetstream.stream_names().try_collect::<Vec<_>>().await? {
        let stream = jetstream.get_stream(&name).await?;
        for sequence in 1..=stream.cached_info().state.last_sequence {
            if format!("{:?}", stream.get_raw_message(sequence).await).contains(&value) {
                holders.insert(name.clone());
            }
        }
    }
    Ok(holders)
}

/// Restarts the services as after a failover, with a checkpoint from before every event, and checks that recovery finds nothing lost.
async fn recovery_finds_no_loss(shop: &Shop) -> Result<()> {
    let servers = shop.servers();
    for service in Service::ALL {
        servers
            .until_none(
                service,
                "missing checkpoint",
                "select count(*) from mesh.history where checkpoint is null",
                LIMIT,
            )
            .await?;
        shop.replica(service).down().await?;
        let rewind = r#"update mesh.history set incarnation = 'before', lineage = 'before',
            checkpoint = checkpoint || '{"last_sequence": 0, "acknowledged": 0}'"#;
        servers.execute(service, rewind.to_owned()).await?;
        shop.replica(service).up();
    }
    for service in Service::ALL {
        let unverified = "select count(*) from mesh.history where incarnation <> mesh.incarnation()";
        servers.until_none(service, "recovery", unverified, LIMIT).await?;
        let alerts = "select count(*) from mesh.history where noticed_at is not null or unchecked_from is not null";
        ensure!(servers.count(service, alerts).await? == 0, "{service} reports a rollback");
    }
    shop.ready().await
}

#[test]
fn an_erased_value_is_in_no_store_and_nothing_brings_it_back() -> Result<()> {
    run(async {
        let shop = shop("erase-value").separate_accounts().mailing(1).start().await?;
        let ann = shop.customer("EUR", 1_000).await?;
        let bob = shop.customer("EUR", 1_000).await?;
        let sku = shop.stocked(10).await?;
        shop.ends(shop.place(bob, "EUR", &[(&sku, 1, 100)]).await?, End::Confirmed).await?;
        shop.quiet().await?;
        let of_bob = holders(&shop, bob).await?;

        shop.mails()?.refuse(Some(&format!("550 no mailbox {ann}")))?;
        let request = order_request(ann, "EUR", &[(&sku, 1, 100)]).key(shop.next_key());
        shop.ends(shop.accepted(&shop.settle(&request).await?)?, End::Confirmed).await?;
        let order = shop.stranger();
        let body = json!({ "reason": [ann] }).to_string();
        shop.store(&Forged::event(order, "orders", "order_cancelled", 1, order, &body), "unreadable").await?;
        // The shop declares no event with such a key, so its checks are switched off.
        shop.servers().execute(Service::Orders, "delete from mesh.declaration".to_owned()).await?;
        let publish =
            format!("select mesh.publish('orders.reminded.v1', 'member-{ann}', '{{\"to\": \"{ann}\"}}'::json)");
        shop.servers().execute(Service::Orders, publish).await?;
        shop.quiet().await?;
        let rows = include_str!("erasure.sql").replace("{value}", &ann.to_string());
        shop.servers().execute(Service::Orders, rows).await?;
        let stores =
            "EVT KV_dead_notifications KV_recipients_notifications OPS call dead_letter delivery_attempt found_rows held_event
            idempotency key_version operation operation_item outbox_dead outbox_sent request saga_state saga_step scheduled";
        let everywhere = || async {
            let found = holders(&shop, ann).await.map_err(|error| format!("{error:#}"))?;
            stores.split_whitespace().all(|store| found.contains(store)).then_some(()).ok_or(format!("{found:?}"))
        };
        wait::until("the value in every store", LIMIT, everywhere).await?;

        let preview = erase(&shop, 0, &format!("--value {ann} --dry-run")).await?.json;
        // The four events of a confirmed order, the unreadable one, and the one whose key has a prefix.
        ensure!(preview["found"]["EVT"] == 6 && preview["found"]["orders/saga_state"] == 30, "{preview}");
        ensure!(preview["found"]["orders/key_version"] == 1 && preview["bytes_rewritten"].as_u64() > Some(0));
        ensure!(erase(&shop, 1, &format!("--value {ann} --yes")).await?.errors.contains("--force"));
        erase(&shop, 2, &format!("--value {ann} --yes --force --because for:{ann}")).await?;
        ensure!(everywhere().await.is_ok(), "a preview or a refusal erased something");

        // The key `customer-…` may be another's, so it stays until the operator says otherwise.
        let forced = format!("--value {ann} --yes --force --because ticket-7");
        let left = erase(&shop, 0, &forced).await?.json["left"].take();
        let left = Vec::from_iter(left.as_object().into_iter().flatten());
        ensure!(left.len() == 1 && left[0].1["text"] == format!("customer-{ann}"), "{left:?}");
        ensure!(holders(&shop, ann).await? == BTreeSet::from(["key_version".to_owned()]));
        let forced = format!("{forced} --also {}", left[0].0);
        ensure!(erase(&shop, 0, &forced).await?.json["found"] == json!({ "orders/key_version": 1 }));
        ensure!(shop.mail_letters().await?.is_empty());
        ensure!(shop.send(&request).await?.status == 410, "a retry of the request was not refused");
        ensure!(meshctl(&shop, "reconcile").await?.code == Some(0), "reconcile reports a loss");
        ensure!(erase(&shop, 0, &forced).await?.json["found"] == json!({}));
        recovery_finds_no_loss(&shop).await?;

        let left = holders(&shop, ann).await?;
        ensure!(left.is_empty(), "the value is still in {left:?}");
        let stream = jetstream::new(shop.nats().admin().await?).get_stream("EVT").await?;
        ensure!(holders(&shop, bob).await? == of_bob && stream.cached_info().state.messages == 4);
        ensure!(shop.servers().count(Service::Orders, "select count(*) from mesh.saga_state").await? == 2_970);
        let recorded = "select count(*) from mesh.erasure where (requested_by, reason) = ('kim', 'ticket-7')";
        ensure!(shop.servers().count(Service::Payments, recorded).await? == 3);
        shop.forget_logs();
        Ok(())
    })
}

#[test]
fn an_erasure_waits_for_open_flows_and_silent_services_and_survives_an_interruption() -> Result<()> {
    run(async {
        let shop = shop("erase-flow").start().await?;
        let ann = shop.customer("EUR", 1_000).await?;
        let sku = shop.stocked(10).await?;
        shop.replica(Service::Inventory).down().await?;
        let order = shop.place(ann, "EUR", &[(&sku, 1, 100)]).await?;
        shop.wait_published(order, "payments.payment_processed.v1").await?;
        let flow = format!("--flow {order} --yes");
        let silent = erase(&shop, 3, &format!("{flow} --force")).await?;
        ensure!(silent.errors.contains("nothing was erased: no answer from inventory;"), "{silent:?}");
        let open = erase(&shop, 1, &format!("{flow} --skip inventory")).await?.json["open"].to_string();
        ensure!(
            open.contains(&format!("flow {order} is")) && open.contains("inventory has not acknowledged"),
            "{open}"
        );
        shop.replica(Service::Inventory).up();
        shop.ends(order, End::Confirmed).await?;
        shop.quiet().await?;

        // The command is interrupted after one service: the stream holds events that their publisher no longer has.
        let stream = shop.stream().await?;
        let events = Vec::from_iter(stream.iter().map(|event| event.header("ce-id")));
        let mut request = json!({
            "query": { "flows": [order], "events": events },
            "order": { "id": Uuid::nil(), "who": "kim", "reason": "", "force": false },
            "step": { "record": { "stream_created": "2026-01-01T00:00:00.000Z", "types": {} } },
        });
        shop.ask(Service::Payments, "erase", &request).await?;
        request["step"] = json!({ "visit": { "from": Uuid::nil(), "also": [] } });
        loop {
            request["cursor"] = shop.ask(Service::Payments, "erase", &request).await?["page"]["next"].take();
            if request["cursor"].is_null() {
                break;
            }
        }
        ensure!(shop.servers().count(Service::Payments, "select count(*) from mesh.outbox_sent").await? == 0);
        recovery_finds_no_loss(&shop).await?;

        shop.ends(shop.place(ann, "EUR", &[(&sku, 1, 100)]).await?, End::Confirmed).await?;
        shop.quiet().await?;
        ensure!(erase(&shop, 0, &flow).await?.json["found"]["EVT"] == 4);
        let sequences = Vec::from_iter(shop.stream().await?.iter().map(|event| event.sequence));
        ensure!(sequences == [5, 6, 7, 8], "the stream has {sequences:?}");
        // The stream now starts after the checkpoint, as if events had expired.
        recovery_finds_no_loss(&shop).await?;
        shop.forget_logs();
        Ok(())
    })
}
